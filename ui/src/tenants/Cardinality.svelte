<!-- Which metrics have so many series, and what to do about them. -->
<script lang="ts">
  import { get, reason } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';

  interface Count {
    name: string;
    count: number;
  }
  interface Report {
    series: number;
    seriesMax: number | null;
    metrics: { metric: string; series: number; labels: Count[] }[];
    refused: { metrics: Count[]; labels: Count[] };
  }
  interface Unused {
    series: number;
    metrics: Count[];
    since: string | null;
  }
  const SHOWN = 50;
  /** A label with as many values as this, and in most series, may have a new value for each request. */
  const MANY = 500;

  const cardinality = get<Report>('api/v1/cardinality/metrics');
  const unused = get<Unused>('api/v1/cardinality/unused');

  /** The label that makes so many of all series differ. */
  function culprit({ metrics, series }: Report): string | undefined {
    const suspects = metrics.flatMap(({ labels, series: own }) =>
      labels.slice(0, 1).filter(({ count }) => count > MANY && count > own / 2),
    );
    const [worst] = suspects.sort((a, b) => b.count - a.count);
    return worst && worst.count > series / 10 ? worst.name : undefined;
  }
  const dropLabel = (label: string) => `metric_relabel_configs:\n  - action: labeldrop\n    regex: ${label}`;
  const dropMetrics = (names: string[]) =>
    `metric_relabel_configs:\n  - source_labels: [__name__]\n    regex: ${names.join('|')}\n    action: drop`;
</script>

{#await cardinality}
  <p class="quiet">…</p>
{:then { data }}
  <p>
    <b>{data.series.toLocaleString('en')}</b> active series{#if data.seriesMax}, of {data.seriesMax.toLocaleString(
        'en',
      )} that the tenant may have{/if}.
  </p>
  {#if data.refused.metrics.length}
    <Notice kind="bad">
      A limit refused new series within the last hour, mostly of {data.refused.metrics
        .slice(0, 3)
        .map(({ name }) => name)
        .join(', ')}.
    </Notice>
  {/if}
  {const label = $derived(culprit(data) ?? data.refused.labels[0]?.name)}
  {#if label}
    <Notice kind="warn">
      The label <code>{label}</code> makes so many series differ. If nobody needs it, drop it before it is
      sent, in the scrape configuration:
      <pre>{dropLabel(label)}</pre>
    </Notice>
  {/if}
  <Wide label="Metrics with the most series" isCard>
    <table>
      <thead>
        <tr><th>Metric</th><th class="number">Series</th><th>Labels with the most values</th></tr>
      </thead>
      <tbody>
        {#each data.metrics.slice(0, SHOWN) as { metric, series, labels } (metric)}
          <tr>
            <td class="mono">
              <a
                href={link('explore', {
                  q: `count by (${labels[0]?.name ?? 'job'}) (${metric})`,
                  view: 'table',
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
  </Wide>
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
{/await}

{#await unused then { data }}
  {#if data.metrics.length}
    <section class="card unused stack" aria-label="Metrics that nobody reads">
      <h2>Nobody reads these</h2>
      <p>
        No query and no rule has read {data.metrics.length} metrics{data.since
          ? ` since ${data.since.slice(0, 16).replace('T', ' ')}`
          : ''}. They have
        {data.metrics.reduce((sum, { count }) => sum + count, 0).toLocaleString('en')} series.
      </p>
      <details>
        <summary>The rule that drops the largest</summary>
        <pre>{dropMetrics(data.metrics.slice(0, 20).map(({ name }) => name))}</pre>
      </details>
    </section>
  {/if}
{:catch}<span></span>{/await}

<style>
  .unused {
    padding: 12px;
  }
  pre {
    margin-top: 6px;
  }
</style>
