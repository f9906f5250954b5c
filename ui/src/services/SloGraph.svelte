<!-- Graph of a value that is derived from the error ratio of an SLO. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import type { Matrix } from '../api/query';
  import type { Exemplar } from '../charts/exemplars';
  import Graph from '../charts/Graph.svelte';
  import type { GraphOptions } from '../charts/options';
  import { type Columns, shortNames, toColumns } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { time, type TimeRange, zoom } from '../time.svelte';

  interface Props {
    title: string;
    load: (range: TimeRange, signal: AbortSignal) => Promise<Matrix>;
    options: GraphOptions;
    exemplars?: Exemplar[];
  }
  let { title, load, options, exemplars }: Props = $props();

  let result = $state.raw<Pick<Matrix, 'query' | 'warnings' | 'isIncomplete'> & { data: Columns }>();
  let errorMessage = $state('');

  $effect(() => {
    const controller = new AbortController();
    load(time.range, controller.signal).then(
      ({ data, times, query, warnings, isIncomplete }) => {
        const labels = data.result.map(({ metric }) => metric);
        const names = labels.length === 1 ? [title] : shortNames(labels, title);
        result = { data: toColumns(data.result, times, names), query, warnings, isIncomplete };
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
    {#if result}<a href={link('explore', { q: result.query, from: time.from, to: time.to })}>Explore</a>{/if}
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
