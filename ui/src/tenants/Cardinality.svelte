<!--
  Cardinality tab: the metrics with the most series, unused metrics, and rules that reduce them.
-->
<script lang="ts">
  import type { CardinalityReport, UnusedReport } from '#api';
  import { ApiError, get, describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';
  import { aggregateWithout, countBy } from './cardinality';

  const ROWS_MAX = 20;
  /**
   * A label with more values than this, which differs in most series, may have a new value for each request.
   */
  const HIGH_CARDINALITY = 500;

  const cardinality = get<CardinalityReport>('api/v1/cardinality/metrics', { limit: ROWS_MAX });
  const unused = get<UnusedReport>('api/v1/cardinality/unused');

  /** Returns the label that causes a large share of all series, if there is one. */
  function highCardinalityLabel({ metrics, series }: CardinalityReport): string | undefined {
    const candidates = metrics.flatMap(({ labels, series: metricSeries }) =>
      labels.slice(0, 1).filter(({ count }) => count > HIGH_CARDINALITY && count > metricSeries / 2),
    );
    const [worst] = candidates.sort((a, b) => b.count - a.count);
    return worst && worst.count > series / 10 ? worst.name : undefined;
  }
</script>

{#await cardinality}
  <Loading />
{:then { data, warnings }}
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  <p>
    <b>{data.series.toLocaleString('en')}</b> active series{#if data.seriesMax}, out of a limit of {data.seriesMax.toLocaleString(
        'en',
      )}{/if}.
    {#if data.seriesMax && data.series > data.seriesMax}
      The limit rejects only new series. Those that were active before it was set stay, and nodes learn of
      each other's new series with a delay.
    {/if}
  </p>
  {#if data.refused.metrics.length}
    <Notice kind="bad">
      A limit rejected new series in the last hour, mostly for {data.refused.metrics
        .slice(0, 3)
        .map(({ name }) => name)
        .join(', ')}.
    </Notice>
  {/if}
  {const label = $derived(highCardinalityLabel(data) ?? data.refused.labels[0]?.name)}
  {#if label}
    <Notice kind="warn">
      {const metric = $derived(
        data.metrics.find(({ labels }) => labels.some(({ name }) => name === label))?.metric,
      )}
      The label <code>{label}</code> has high cardinality. Remove it at the source, or aggregate it away in
      the tenant's ingest settings. Dropping only the label would merge different series, and give wrong sums.
      {#if metric}<pre>{aggregateWithout(metric, label)}</pre>{/if}
    </Notice>
  {/if}
  <ScrollArea label="Metrics with the most series" isCard>
    <table>
      <thead>
        <tr><th>Metric</th><th class="number">Series</th><th>Labels with the most values</th></tr>
      </thead>
      <tbody>
        {#each data.metrics as { metric, series, labels } (metric)}
          <tr>
            <td class="mono">
              <a
                href={link('explore', {
                  q: countBy(metric, labels[0]?.name ?? 'job'),
                  view: 'table',
                  inspect: '1',
                })}
              >
                {metric}
              </a>
            </td>
            <td class="number">{series.toLocaleString('en')}</td>
            <td>
              {#each labels.slice(0, 4) as { name, count } (name)}<span class="tag">
                  <span class="quiet">{name}</span>{count}
                </span>
              {/each}
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
  {#if data.metrics.length === ROWS_MAX}<p class="quiet">The {ROWS_MAX} metrics with the most series.</p>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

{#await unused then { data }}
  {#if data.metrics.length}
    <section class="card unused stack" aria-label="Unused metrics">
      <h2>Unused metrics</h2>
      <p>
        {data.metrics.length} metrics are in no dashboard, rule or SLO, and no query has read them{data.since
          ? ` since ${data.since.slice(0, 16).replace('T', ' ')}`
          : ''}. They have
        {data.metrics.reduce((sum, { count }) => sum + count, 0).toLocaleString('en')} series.
      </p>
      <p><a href={link('tenants/cost')}>Review and drop them under Cost</a></p>
    </section>
  {/if}
{:catch error}
  <!-- A key with selectors cannot know all readers. -->
  {#if !(error instanceof ApiError && error.status === 403)}
    <Notice kind="warn">Cannot list the unused metrics: {describeError(error)}</Notice>
  {/if}
{/await}

<style>
  .unused {
    padding: 12px;
  }
  pre {
    margin-top: 6px;
  }
</style>
