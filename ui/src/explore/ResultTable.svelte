<!-- Sortable, filterable table of an instant query's result. -->
<script lang="ts">
  import { matchesFilter } from '../components/filter';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { type Labels, seriesName, type Series, parseValue } from '../charts/series';
  import { formatNumber } from '../charts/units';
  import LinksDialog from '../links/LinksDialog.svelte';
  import { time } from '../time.svelte';

  let { series }: { series: Series[] } = $props();

  const ROWS_MAX = 1000;
  let filter = $state('');
  let isLargestFirst = $state(false);
  let linked = $state.raw<Labels>();

  interface Row {
    metric: Labels;
    name: string;
    value: string;
    number: number;
  }
  const rows = $derived(
    series.map(({ metric, value, histogram, values }): Row => {
      const name = seriesName(metric);
      if (histogram) {
        const { count, sum } = histogram[1];
        return {
          metric,
          name,
          value: `histogram: count ${count}, sum ${formatNumber(parseValue(sum))}`,
          number: parseValue(count),
        };
      }
      const text = value?.[1] ?? values?.map(([, text]) => text).join(' ') ?? '';
      return { metric, name, value: text, number: parseValue(text) };
    }),
  );
  const shown = $derived.by(() => {
    const matching = rows.filter(({ name }) => matchesFilter(name, filter));
    return isLargestFirst ? matching.sort((a, b) => b.number - a.number) : matching;
  });
</script>

<div class="row">
  <input bind:value={filter} placeholder="Filter" aria-label="Filter the series" />
  <button class="small" aria-pressed={isLargestFirst} onclick={() => (isLargestFirst = !isLargestFirst)}>
    Largest first
  </button>
  {#if shown.length !== rows.length}<span class="quiet">{shown.length} of {rows.length}</span>{/if}
</div>
<ScrollArea label="Values">
  <table>
    <thead>
      <tr><th>Series</th><th class="number">Value</th><th><span class="hidden">Actions</span></th></tr>
    </thead>
    <tbody>
      {#each shown.slice(0, ROWS_MAX) as { metric, name, value } (name)}
        <tr>
          <td class="mono">{name}</td><td class="number mono">{value}</td><td class="actions">
            <button class="small" onclick={() => (linked = metric)}>Links</button>
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</ScrollArea>
{#if shown.length > ROWS_MAX}<p class="quiet">and {shown.length - ROWS_MAX} more</p>{/if}
{#if linked}<LinksDialog
    title="Links"
    labels={linked}
    range={time.range}
    onclose={() => (linked = undefined)}
  />{/if}

<style>
  .actions {
    width: 0;
    padding-block: 2px;
  }
  td:first-child {
    overflow-wrap: anywhere;
  }
</style>
