<!-- Shows when each alert was pending and firing in the selected time range. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { type Matrix, queryRange, stepFor } from '../api/query';
  import { canvasColours } from '../charts/colours';
  import { seriesName, toColumns } from '../charts/series';
  import StateTimeline, { spansOf, type TimelineRow } from '../charts/StateTimeline.svelte';
  import Notice from '../components/Notice.svelte';
  import { time } from '../time.svelte';

  const QUERY = 'max without (alertstate) ((ALERTS{alertstate="firing"} * 2) or ALERTS)';
  const ROWS_MAX = 30;

  let rows = $state.raw<TimelineRow[]>([]);
  let total = $state(0);
  let errorMessage = $state('');

  $effect(() => {
    const range = time.range;
    const controller = new AbortController();
    queryRange(QUERY, range, stepFor(range, 300), controller.signal).then(
      (response) => {
        rows = toRows(response);
        total = response.data.result.length;
        errorMessage = '';
      },
      (error) => controller.signal.aborted || (errorMessage = describeError(error)),
    );
    return () => controller.abort();
  });

  function toRows({ data, times }: Matrix): TimelineRow[] {
    const shown = data.result.slice(0, ROWS_MAX);
    const names = shown.map(({ metric: { alertname = '', __name__: _, ...rest } }) =>
      seriesName({ __name__: alertname, ...rest }),
    );
    const { columns } = toColumns(shown, times, names);
    const { bad, warn } = canvasColours();
    const state = (value: number) =>
      value > 1 ? { colour: bad, text: 'firing' } : { colour: warn, text: 'pending' };
    return columns.map(({ name, values }) => ({ name, spans: spansOf(times, values, state) }));
  }
</script>

{#if errorMessage}<Notice kind="warn">Cannot load the timeline: {errorMessage}</Notice>
{:else if rows.length}
  <section class="card stack" aria-label="Alert timeline">
    <h2>Timeline</h2>
    <StateTimeline {rows} range={time.range} />
    {#if total > ROWS_MAX}<p class="quiet">and {total - ROWS_MAX} more alerts</p>{/if}
  </section>
{/if}

<style>
  section {
    padding: 12px;
  }
</style>
