<!--
  "What changed?" page: the label values and metrics that explain a change in the result of the query `q`
  between the Unix times `start` and `end`.
-->
<script lang="ts">
  import type { ChangeAttribute, ChangeReport } from '#api';
  import { type ApiResponse, describeError } from '../api/client';
  import { formatValue, inferUnit } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link, route, updateQuery } from '../router.svelte';
  import { localTime, type TimeRange } from '../time.svelte';
  import { fetchChanges } from './changes';
  import Finding from './Finding.svelte';

  const DEFAULT_SECONDS = 900;
  /** The server compares with at least this long before the range. */
  const BASELINE_SECONDS_MIN = 3600;
  /** The graphs of further causes are loaded on request. */
  const GRAPHS_MAX = 3;

  const query = $derived(route.query.get('q') ?? '');
  const alert = $derived(route.query.get('alert'));
  const end = $derived(Number(route.query.get('end')) || Math.floor(Date.now() / 1000));
  const start = $derived(Number(route.query.get('start')) || end - DEFAULT_SECONDS);
  const range = $derived({ start: start - Math.max(end - start, BASELINE_SECONDS_MIN), end });
  const annotations = $derived([{ time: start, text: 'start of the selected range' }]);

  let input = $derived(query);
  let response = $state.raw<ApiResponse<ChangeReport>>();
  let errorMessage = $state('');

  $effect(() => {
    response = undefined;
    errorMessage = '';
    if (!query) return;
    const controller = new AbortController();
    fetchChanges(query, { start, end }, controller.signal).then(
      (loaded) => (response = loaded),
      (error) => controller.signal.aborted || (errorMessage = describeError(error)),
    );
    return () => controller.abort();
  });

  function select(selected: TimeRange): void {
    updateQuery({ start: String(Math.floor(selected.start)), end: String(Math.ceil(selected.end)) }, true);
  }

  function submit(event: SubmitEvent): void {
    event.preventDefault();
    updateQuery({ q: input, start: String(start), end: String(end) }, true);
  }

  const nameOf = ({ label, value }: ChangeAttribute) => `${label}=${value}`;
  const percent = (fraction: number) => `${(100 * fraction).toFixed(Math.abs(fraction) < 0.1 ? 1 : 0)}%`;

  function movement(query: string, before = NaN, after = NaN): string {
    const [from, to] = [before, after].map((value) => formatValue(value, inferUnit(query)));
    return `${after > before ? 'Rose' : 'Fell'} from ${from} to ${to}`;
  }

  function summarize({ query, baseline, change, onset }: ChangeReport): string {
    if (!change) return 'The selected range, or the time before it, has too few values to compare.';
    if (onset === null)
      return 'It stayed within its usual variation. If it changed earlier or slowly, select the beginning.';
    return `${movement(query, baseline?.mean, change.mean)}, beginning at ${localTime(onset)}.`;
  }
</script>

<div class="stack">
  <div class="row spread">
    <h1>What changed?</h1>
    {#if alert}<a href={link(`alerts/alert/${encodeURIComponent(alert)}`)}>Back to the alert</a>{/if}
  </div>
  <form class="row" onsubmit={submit}>
    <input
      class="mono"
      bind:value={input}
      aria-label="Query"
      placeholder="PromQL query"
      spellcheck="false"
      required
    />
    <button class="primary">Analyze</button>
  </form>
  <p class="quiet">
    Compares {localTime(start)} to {localTime(end)} with the time before. Drag over the total to select another
    range.
  </p>
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>
  {:else if response}
    {const report = $derived(response.data)}
    {#each response.warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
    <h2>Total</h2>
    <Finding
      title="All series"
      lines={[{ query: report.query, name: 'total' }]}
      {range}
      {annotations}
      onzoom={select}
    >
      <p role="status">{summarize(report)}</p>
    </Finding>
    {#if report.outcome === 'unexplained'}
      <Notice>
        {#if report.series === 1}The total has only one series, so it cannot be divided by label.
        {:else}No label value accounts for much more of the change than of the total.{/if}
      </Notice>
    {/if}
    {#if report.otherQueries.length}
      <details>
        <summary>Other totals of the query that were examined</summary>
        {#each report.otherQueries as other (other)}
          <p class="mono">
            <a
              href={link('changes', {
                q: other,
                start: String(start),
                end: String(end),
                alert: alert ?? undefined,
              })}
            >
              {other}
            </a>
          </p>
        {/each}
      </details>
    {/if}
    {#if report.causes.length}
      <h2>Label values that explain it</h2>
      <div class="findings">
        {#each report.causes as cause, index (index)}
          {const lines = $derived([
            { query: cause.query, name: nameOf(cause) },
            { query: cause.othersQuery, name: 'all others', isDashed: true },
          ])}
          <Finding
            title="{index + 1}. {nameOf(cause)}"
            {lines}
            {range}
            {annotations}
            isDeferred={index >= GRAPHS_MAX}
          >
            <p>
              <b>{percent(cause.explained)}</b> of the change, and {percent(cause.share)} of the total.
              {#if cause.source}<span class="quiet">From {cause.source}.</span>{/if}
              {#if cause.equivalents.length}
                <span class="quiet">The same series as {cause.equivalents.map(nameOf).join(', ')}.</span>
              {/if}
            </p>
          </Finding>
        {/each}
      </div>
    {/if}
    {#if report.metrics.length}
      <h2>Other metrics of these targets that changed</h2>
      <div class="findings">
        {#each report.metrics as { name, before, after, query } (name)}
          <Finding title={name} lines={[{ query, name }]} {range} {annotations}>
            <p>{movement(query, before, after)}.</p>
          </Finding>
        {/each}
      </div>
    {/if}
  {:else if query}<Loading text="Analyzing" />{/if}
</div>

<style>
  input {
    flex: 1;
    min-width: 0;
  }
  details p {
    margin-top: 10px;
    overflow-wrap: anywhere;
  }
  .findings {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(340px, 100%), 1fr));
    gap: 12px;
  }
</style>
