<!-- Usage tab: graphs of the current tenant's samples, series and queries. -->
<script lang="ts">
  import type { UsageReport } from '#api';
  import { describeError } from '../api/client';
  import { stepFor } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import type { Columns } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { time, zoom } from '../time.svelte';
  import RecentRejections from './RecentRejections.svelte';
  import { sumRejections, formatRejections, STEP_MIN, fetchUsage } from './usage';

  const POINTS = 60;
  const result = $derived.by(async () => {
    const range = time.range;
    const step = Math.max(STEP_MIN, stepFor(range, POINTS));
    const { data } = await fetchUsage('api/v1/usage', range, step);
    // Drop the last step, which is still incomplete.
    const completed = data.filter(({ until }) => Date.parse(until) <= Date.now());
    return { usage: completed.length ? completed : data, step };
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
    { usage, step }: { usage: UsageReport[]; step: number },
    name: string,
    metric: UsageMetric,
  ): Columns {
    const times = usage.map(({ until }) => Date.parse(until) / 1000);
    const values = usage.map(metric);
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
      {#each GRAPHS as { title, name, metric, isRate } (title)}
        <section class="card" aria-label={title}>
          <h2>{title}</h2>
          <Graph
            data={toColumns(result, name, (usage) => metric(usage) / (isRate ? result.step : 1))}
            options={{ min: 0, columns: [{ fill: 0.12 }] }}
            height={170}
            onzoom={zoom}
          />
        </section>
      {/each}
    </div>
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
