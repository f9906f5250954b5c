<!-- Selects the period that a tab covers, as the URL parameter `last`. -->
<script lang="ts">
  import { updateQuery } from '../router.svelte';

  let { periods, selected }: { periods: string[]; selected: string } = $props();
</script>

<select
  aria-label="Period"
  value={selected}
  onchange={(event) => updateQuery({ last: event.currentTarget.value }, true)}
>
  {#each new Set([...periods, selected]) as period (period)}<option value={period}>
      Last {period}
    </option>{/each}
</select>
