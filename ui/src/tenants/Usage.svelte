<script lang="ts">
  import { reason } from '../api/client';
  import { stepFor } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import type { Columns } from '../charts/series';
  import Notice from '../components/Notice.svelte';
  import { time, zoom } from '../time.svelte';
  import { refusedIn, refusedText, STEP_MIN, type Usage, usageOf } from './usage';

  const POINTS = 60;
  const found = $derived.by(async () => {
    const range = time.range;
    const step = Math.max(STEP_MIN, stepFor(range, POINTS));
    const { data } = await usageOf('api/v1/usage', range, step);
    // The last step is not over yet.
    const over = data.filter(({ until }) => Date.parse(until) <= Date.now());
    return { usage: over.length ? over : data, step };
  });

  type Figure = (usage: Usage) => number;
  const GRAPHS: { title: string; name: string; figure: Figure; isRate: boolean }[] = [
    { title: 'Samples written', name: 'samples per second', figure: ({ samples }) => samples, isRate: true },
    { title: 'Active series', name: 'series', figure: ({ series }) => series, isRate: false },
    { title: 'Queries', name: 'queries per second', figure: ({ queries }) => queries, isRate: true },
    {
      title: 'Samples that queries read',
      name: 'samples per second',
      figure: ({ readSamples }) => readSamples,
      isRate: true,
    },
  ];

  function columns({ usage, step }: { usage: Usage[]; step: number }, name: string, figure: Figure): Columns {
    const times = usage.map(({ until }) => Date.parse(until) / 1000);
    const values = usage.map(figure);
    // A single point is no line.
    if (times.length === 1) {
      times.unshift((times[0] ?? 0) - step);
      values.unshift(values[0] ?? 0);
    }
    return { times, columns: [{ name, labels: {}, values }] };
  }
</script>

{#await found}
  <p class="quiet">…</p>
{:then found}
  {#if !found.usage.length}
    <Notice>Nothing in this time. Usage is written down once a minute.</Notice>
  {:else}
    {#each Object.entries(refusedIn(found.usage)) as [limit, count] (limit)}
      <Notice kind="warn">
        The limit <code>{limit}</code> has refused {refusedText(count)} in this time.
      </Notice>
    {/each}
    <div class="grid">
      {#each GRAPHS as { title, name, figure, isRate } (title)}
        <section class="card" aria-label={title}>
          <h2>{title}</h2>
          <Graph
            data={columns(found, name, (usage) => figure(usage) / (isRate ? found.step : 1))}
            look={{ min: 0, columns: [{ fill: 0.12 }] }}
            height={170}
            onzoom={zoom}
          />
        </section>
      {/each}
    </div>
  {/if}
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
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
