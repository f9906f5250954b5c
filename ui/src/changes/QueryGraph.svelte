<!-- Graph of a few named queries. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { queryRange, stepFor } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import type { SeriesStyle } from '../charts/options';
  import type { Annotation } from '../charts/overlays';
  import { type Columns, type Labels, shortNames, toColumns } from '../charts/series';
  import { inferUnit } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import type { TimeRange } from '../time.svelte';

  interface Line {
    query: string;
    name: string;
    /** Series with other values of these labels are left out. */
    series?: Labels;
    isDashed?: boolean;
  }
  interface Props {
    lines: Line[];
    range: TimeRange;
    annotations?: Annotation[];
    height?: number;
    onzoom?: (range: TimeRange) => void;
  }
  let { lines, range, annotations, height = 150, onzoom }: Props = $props();

  const POINTS = 150;
  const SERIES_MAX = 20;

  interface Result {
    data: Columns;
    styles: SeriesStyle[];
    warnings: string[];
    isIncomplete: boolean;
  }
  let result = $state.raw<Result>();
  let errorMessage = $state('');

  /** A parent that refreshes passes new objects with the same content, which must not repeat the queries. */
  const request = $derived(JSON.stringify([lines, range]));

  $effect(() => {
    const controller = new AbortController();
    load(...(JSON.parse(request) as [Line[], TimeRange]), controller.signal).then(
      (loaded) => {
        result = loaded;
        errorMessage = '';
      },
      (error) => controller.signal.aborted || (errorMessage = describeError(error)),
    );
    return () => controller.abort();
  });

  async function load(lines: Line[], range: TimeRange, signal: AbortSignal): Promise<Result> {
    const step = stepFor(range, POINTS);
    const loaded = await Promise.all(
      lines.map(async (line) => ({ line, response: await queryRange(line.query, range, step, signal) })),
    );

    const merged: Result = {
      data: { times: [], columns: [] },
      styles: [],
      warnings: [],
      isIncomplete: false,
    };
    for (const { line, response } of loaded) {
      const wanted = Object.entries(line.series ?? {});
      const all = response.data.result.filter(({ metric }) =>
        wanted.every(([name, value]) => (metric[name] ?? value) === value),
      );
      const shown = all.slice(0, SERIES_MAX);
      const labels = shown.map(({ metric }) => metric);
      const names =
        shown.length === 1 ? [line.name] : shortNames(labels, '').map((name) => `${line.name} ${name}`);
      const { times, columns } = toColumns(shown, response.times, names);

      merged.data = { times, columns: [...merged.data.columns, ...columns] };
      merged.styles.push(...columns.map(() => ({ dash: line.isDashed ? [8, 6] : [] })));
      merged.warnings.push(...response.warnings);
      if (all.length > SERIES_MAX) merged.warnings.push(`Showing ${SERIES_MAX} of ${all.length} series.`);
      merged.isIncomplete ||= response.isIncomplete;
    }
    return merged;
  }
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>
{:else if !result}<Loading />
{:else}
  {#each new Set(result.warnings) as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if result.data.columns.length}
    <!-- A graph fills the height of its parent. -->
    <div>
      <Graph
        data={result.data}
        options={{
          range,
          annotations,
          unit: inferUnit(lines[0]?.query ?? ''),
          columns: result.styles,
          isIncomplete: result.isIncomplete,
          sync: 'incident',
        }}
        legend={{ kind: Math.max(lines.length, result.data.columns.length) > 1 ? 'list' : 'none' }}
        {height}
        {onzoom}
      />
    </div>
  {:else}<p class="quiet">No data in this time range.</p>{/if}
{/if}
