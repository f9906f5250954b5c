<!-- Selects one of the named colours, which suit both themes. -->
<script lang="ts">
  import { COLOUR_NAMES, namedColour } from '../../charts/colours';

  let { label, colour, onchange }: { label: string; colour: string; onchange: (colour: string) => void } =
    $props();
</script>

<select
  aria-label={label}
  value={colour}
  style:border-left="8px solid {colour ? namedColour(colour) : 'var(--line)'}"
  onchange={(event) => onchange(event.currentTarget.value)}
>
  {#each new Set([...COLOUR_NAMES, colour]) as name (name)}<option value={name}>
      {name || 'unchanged'}
    </option>{/each}
</select>
