<!-- Says where a dashboard's variables make it show something else than a reader would assume. -->
<script lang="ts">
  import Notice from '../components/Notice.svelte';
  import type { PanelJson } from './model/grafana';
  import { REPEATS_MAX, truncatedRepeats } from './model/layout';
  import { describeWildcard, listsAll, type VariableValues } from './model/variables';

  let { values, panels }: { values: VariableValues; panels: PanelJson[] } = $props();
</script>

{#each Object.values(values) as variable (variable.json.name)}
  {const { json, error, missing, isTruncated, isIncomplete } = $derived(variable)}
  {#if error}<Notice kind="bad">Variable {json.name}: {error}</Notice>{/if}
  {#if missing?.length}
    <Notice kind="warn">
      {`Variable ${json.name}: ${missing.join(', ')} ` +
        (json.type === 'query'
          ? 'was not found in this time range, so panels may be empty. It may have stopped reporting.'
          : 'is not one of its options.')}
    </Notice>
  {/if}
  {#if isIncomplete}
    <Notice kind="warn">Variable {json.name} may lack values, because some nodes did not respond.</Notice>
  {/if}
  {#if isTruncated && listsAll(variable)}<Notice>{describeWildcard(json.name)}</Notice>{/if}
{/each}
{#each truncatedRepeats(panels, values) as name (name)}
  <Notice kind="warn">Panels are repeated for only the first values of {name}, at most {REPEATS_MAX}.</Notice>
{/each}
