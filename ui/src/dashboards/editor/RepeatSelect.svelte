<!-- Selects the variable for whose values a panel or row is repeated. -->
<script lang="ts">
  import type { VariableValues } from '../model/variables';

  let {
    values,
    repeat,
    onchange,
  }: { values: VariableValues; repeat?: string | null; onchange: (name?: string) => void } = $props();

  const names = $derived(
    Object.values(values).flatMap(({ json }) =>
      json.multi || json.includeAll || json.name === repeat ? [json.name] : [],
    ),
  );
</script>

{#if names.length}
  <label class="field">
    Repeat for each
    <select value={repeat ?? ''} onchange={(event) => onchange(event.currentTarget.value || undefined)}>
      <option value="">Do not repeat</option>
      {#each names as name (name)}<option>{name}</option>{/each}
    </select>
  </label>
{/if}
