<!-- Graph of a value that is derived from the error ratio of an SLO. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { queryRange, stepFor } from '../api/query';
  import type { Exemplar } from '../charts/exemplars';
  import Graph from '../charts/Graph.svelte';
  import type { GraphOptions } from '../charts/options';
  import { type Columns, shortNames, toColumns } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { time, zoom } from '../time.svelte';

  interface Props {
    title: string;
    /** Returns the query for a step in seconds. */
    queryFor: (step: number) => string;
    points: number;
    options: GraphOptions;
    exemplars?: Exemplar[];
  }
  let { title, queryFor, points, options, exemplars }: Props = $props();

  const step = $derived(stepFor(time.range, points));
  const query = $derived(queryFor(step));
  let result = $state.raw<{ data: Columns; warnings: string[]; isIncomplete: boolean }>();
  let errorMessage = $state('');

  $effect(() => {
    const controller = new AbortController();
    queryRange(query, time.range, step, controller.signal).then(
      ({ data, start, end, step, warnings, isIncomplete }) => {
        const labels = data.result.map(({ metric }) => metric);
        const names = labels.length === 1 ? [title] : shortNames(labels, title);
        result = { data: toColumns(data.result, start, end, step, names), warnings, isIncomplete };
        errorMessage = '';
      },
      (error) => controller.signal.aborted || (errorMessage = describeError(error)),
    );
    return () => controller.abort();
  });
</script>

<section class="card stack" aria-label={title}>
  <div class="row spread">
    <h2>{title}</h2>
    <a href={link('explore', { q: query, from: time.from, to: time.to })}>Explore</a>
  </div>
  {#each result?.warnings ?? [] as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>
  {:else if !result}<Loading />
  {:else if !result.data.columns.length}<p class="quiet">No events in this time range.</p>
  {:else}
    <Graph
      data={result.data}
      options={{ ...options, range: time.range, isIncomplete: result.isIncomplete, sync: 'slo' }}
      {exemplars}
      height={220}
      onzoom={zoom}
    />
  {/if}
</section>

<style>
  section {
    padding: 12px;
  }
</style>
