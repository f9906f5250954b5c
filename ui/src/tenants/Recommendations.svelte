<!-- Table of cost recommendations. An operator selects some and previews them. -->
<script lang="ts">
  import { SvelteSet } from 'svelte/reactivity';
  import type { Recommendation, RecommendationsReport } from '#api';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { session } from '../session.svelte';
  import { localTime } from '../time.svelte';
  import type { IngestChange } from './ingest';
  import PreviewDialog from './PreviewDialog.svelte';
  import { describeSaving } from './recommendations';

  let { report, onapplied }: { report: RecommendationsReport; onapplied: (change: IngestChange) => void } =
    $props();

  const ROWS_MAX = 200;
  const shown = $derived(report.recommendations.slice(0, ROWS_MAX));
  const selected = new SvelteSet<string>();
  let previewed = $state.raw<string[]>();
  const appliedByDefault = $derived(
    report.recommendations.filter(({ aggregation }) => aggregation || report.coversPeriod),
  );
  const since = $derived(report.since ? ` (since ${localTime(Date.parse(report.since) / 1000)})` : '');

  const describe = ({ aggregation }: Recommendation) =>
    aggregation ? `Aggregate ${aggregation.grouping} (${aggregation.labels.join(', ')})` : 'Drop';
</script>

<div class="row spread">
  <p>
    {describeSaving({ ...report, recommendations: appliedByDefault })}
    {#if !report.coversPeriod}
      Queries have not been recorded for the whole period{since}, so a metric is dropped only if you select
      it.
    {/if}
  </p>
  {#if session.caller?.operates}
    <button class="primary" onclick={() => (previewed = [...selected])}>
      Preview {selected.size ? `${selected.size} selected` : 'all'}
    </button>
  {/if}
</div>
<ScrollArea label="Recommendations" isCard>
  <table>
    <thead>
      <tr>
        <th>Metric</th>
        <th>Recommendation</th>
        <th class="number">Series</th>
        <th class="number">Saved</th>
        <th>Read by</th>
      </tr>
    </thead>
    <tbody>
      {#each shown as recommendation (recommendation.metric)}
        {const { metric, aggregation, series, savedSeries, readers } = $derived(recommendation)}
        <tr>
          <td class="mono">
            <label class="row">
              {#if session.caller?.operates}
                <input type="checkbox" onchange={() => selected.delete(metric) || selected.add(metric)} />
              {/if}
              {metric}
            </label>
          </td>
          <td>{describe(recommendation)}</td>
          <td class="number">{series.toLocaleString('en')}</td>
          <td class="number">{savedSeries.toLocaleString('en')}</td>
          <td>{readers.join(', ') || (aggregation ? 'Queries' : 'Nothing')}</td>
        </tr>
      {/each}
    </tbody>
  </table>
</ScrollArea>
{#if report.recommendations.length > ROWS_MAX}
  <p class="quiet">and {report.recommendations.length - ROWS_MAX} more</p>
{/if}
{#if previewed}
  <PreviewDialog
    metrics={previewed}
    onclose={(applied) => ((previewed = undefined), applied && onapplied(applied))}
  />
{/if}

<style>
  label {
    flex-wrap: nowrap;
    font-weight: 400;
    overflow-wrap: anywhere;
  }
  input {
    flex: none;
  }
</style>
