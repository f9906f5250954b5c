<!-- The values of a moment, to sort and to filter. -->
<script lang="ts">
  import { holds } from '../components/filter';
  import Wide from '../components/ScrollArea.svelte';
  import { nameOf, type Series, toNumber } from '../charts/series';
  import { digits } from '../charts/units';

  let { series }: { series: Series[] } = $props();

  const ROWS_MAX = 1000;
  let filter = $state('');
  let isLargestFirst = $state(false);

  interface Row {
    name: string;
    value: string;
    number: number;
  }
  const rows = $derived(
    series.map(({ metric, value, histogram, values }): Row => {
      const name = nameOf(metric);
      if (histogram) {
        const { count, sum } = histogram[1];
        return {
          name,
          value: `histogram: ${count} with the sum ${digits(toNumber(sum))}`,
          number: toNumber(count),
        };
      }
      const text = value?.[1] ?? values?.map(([, text]) => text).join(' ') ?? '';
      return { name, value: text, number: toNumber(text) };
    }),
  );
  const shown = $derived.by(() => {
    const found = rows.filter(({ name }) => holds(name, filter));
    return isLargestFirst ? found.sort((a, b) => b.number - a.number) : found;
  });
</script>

<div class="row">
  <input bind:value={filter} placeholder="Filter" aria-label="Filter the series" />
  <button class="small" aria-pressed={isLargestFirst} onclick={() => (isLargestFirst = !isLargestFirst)}>
    Largest first
  </button>
  {#if shown.length !== rows.length}<span class="quiet">{shown.length} of {rows.length}</span>{/if}
</div>
<Wide label="Values">
  <table>
    <thead><tr><th>Series</th><th class="number">Value</th></tr></thead>
    <tbody>
      {#each shown.slice(0, ROWS_MAX) as { name, value } (name)}
        <tr><td class="mono">{name}</td><td class="number mono">{value}</td></tr>
      {/each}
    </tbody>
  </table>
</Wide>
{#if shown.length > ROWS_MAX}<p class="quiet">and {shown.length - ROWS_MAX} more</p>{/if}

<style>
  td:first-child {
    overflow-wrap: anywhere;
  }
</style>
