<!-- Usage tab: graphs of the current tenant's samples, series and queries, and the usage of its groups. -->
<script lang="ts">
  import type { UsageReport } from '#api';
  import { describeError } from '../api/client';
  import { stepFor } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import type { Columns } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { time, zoom } from '../time.svelte';
  import GroupLimit from './GroupLimit.svelte';
  import RecentRejections from './RecentRejections.svelte';
  import { sumRejections, formatRejections, STEP_MIN, fetchTotals, fetchUsage } from './usage';
  import UsageTable from './UsageTable.svelte';

  const POINTS = 60;
  const result = $derived.by(async () => {
    const range = time.range;
    const step = Math.max(STEP_MIN, stepFor(range, POINTS));
    const start = Math.floor(range.start / step) * step;
    const { data } = await fetchUsage('api/v1/usage', { ...range, start }, step);
    // The last step has only the minutes that are over.
    const recorded = Math.floor(Date.now() / 1000 / STEP_MIN) * STEP_MIN;
    const begun = data.filter(({ from }) => Date.parse(from) / 1000 < recorded);
    const endOf = ({ until }: UsageReport) =>
      Math.min(Date.parse(until) / 1000, begun.length ? recorded : Infinity);
    const label = data[0]?.usageLabel;
    const groups = label ? (await fetchTotals(range, label)).data : [];
    return { usage: begun.length ? begun : data, step, endOf, label, groups };
  });

  type UsageMetric = (usage: UsageReport) => number;
  const GRAPHS: { title: string; name: string; metric: UsageMetric; isRate: boolean }[] = [
    { title: 'Samples written', name: 'samples per second', metric: ({ samples }) => samples, isRate: true },
    { title: 'Active series', name: 'series', metric: ({ series }) => series, isRate: false },
    { title: 'Queries', name: 'queries per second', metric: ({ queries }) => queries, isRate: true },
    {
      title: 'Samples read by queries',
      name: 'samples per second',
      metric: ({ readSamples }) => readSamples,
      isRate: true,
    },
  ];

  function toColumns(
    { usage, step, endOf }: Awaited<typeof result>,
    { name, metric, isRate }: (typeof GRAPHS)[number],
  ): Columns {
    const times = usage.map(endOf);
    const values = usage.map(
      (one) => metric(one) / (isRate ? Math.max(STEP_MIN, endOf(one) - Date.parse(one.from) / 1000) : 1),
    );
    // A line needs at least two points.
    if (times.length === 1) {
      times.unshift((times[0] ?? 0) - step);
      values.unshift(values[0] ?? 0);
    }
    return { times, columns: [{ name, labels: {}, values }] };
  }
</script>

<RecentRejections />
{#await result}
  <Loading />
{:then result}
  {#if !result.usage.length}
    <Notice>No data in this time range. Usage is recorded once a minute.</Notice>
  {:else}
    {#each Object.entries(sumRejections(result.usage)) as [limit, count] (limit)}
      <Notice kind="warn">
        The limit <code>{limit}</code> rejected {formatRejections(count)} in this time range.
      </Notice>
    {/each}
    <div class="grid">
      {#each GRAPHS as graph (graph.title)}
        <section class="card" aria-label={graph.title}>
          <h2>{graph.title}</h2>
          <Graph
            data={toColumns(result, graph)}
            options={{ min: 0, columns: [{ fill: 0.12 }] }}
            height={170}
            onzoom={zoom}
          />
        </section>
      {/each}
    </div>
    {#if result.groups.length}
      <UsageTable title="Usage by {result.label}" rows={result.groups}>
        {#snippet limit({ group })}{#if group}<GroupLimit {group} />{/if}{/snippet}
      </UsageTable>
    {/if}
  {/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  .grid {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(380px, 100%), 1fr));
    gap: 12px;
  }
  section {
    min-width: 0;
    padding: 12px;
  }
</style>
