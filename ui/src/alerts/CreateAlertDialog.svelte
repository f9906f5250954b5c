<!-- Makes an alert of a query, and shows when it would have fired in the last week. -->
<script lang="ts">
  import { get, reason, send } from '../api/client';
  import { queryRange, withSteps } from '../api/query';
  import { inks } from '../charts/colours';
  import { shortNames, toColumns, type Columns } from '../charts/series';
  import StateTimeline, { type Row } from '../charts/StateTimeline.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { go } from '../router.svelte';
  import { durationText, parseDuration, type Range } from '../time.svelte';
  import type { Group } from './alerts';

  let { query, onclose }: { query: string; onclose: () => void } = $props();

  const WEEK = 7 * 86_400;
  const STEP = 120;
  const PAUSE_MS = 400;
  const SHOWN = 12;

  // svelte-ignore state_referenced_locally (the window is about the query that it was opened for)
  const condition = /^(.*\S)\s*(>=|<=|==|!=|>|<)\s*(-?[\d.]+(?:e-?\d+)?)$/s.exec(query.trim());
  // svelte-ignore state_referenced_locally (as above)
  const operand = condition?.[1] ?? query.trim();
  let operator = $state(condition?.[2] ?? '>');
  let limit = $state(condition?.[3] ?? '');
  let duration = $state('5m');
  let name = $state('');
  let severity = $state('warning');
  let summary = $state('');
  let mistake = $state('');
  let preview = $state.raw<{ rows: Row[]; range: Range; times: number; seconds: number }>();

  const expression = $derived(`${withSteps(operand, 60, { start: 0, end: 3600 })} ${operator} ${limit}`);

  $effect(() => {
    const [asked, seconds] = [expression, parseDuration(duration) ?? 0];
    preview = undefined;
    if (limit === '') return;
    const stop = new AbortController();
    const timer = setTimeout(() => void look(asked, seconds, stop.signal), PAUSE_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  });

  async function look(asked: string, seconds: number, signal: AbortSignal): Promise<void> {
    const end = Date.now() / 1000;
    const range = { start: end - WEEK, end };
    try {
      const answer = await queryRange(asked, range, STEP, signal);
      const series = answer.data.result;
      const names = shortNames(
        series.map(({ metric }) => metric),
        'the alert',
      );
      preview = {
        range,
        ...firing(toColumns(series, answer.start, answer.end, answer.step, names), seconds),
      };
      mistake = '';
    } catch (error) {
      if (!signal.aborted) mistake = reason(error);
    }
  }

  /** The condition must hold for some time before the alert fires. */
  function firing({ times, columns }: Columns, pending: number) {
    const { bad } = inks();
    let [count, total] = [0, 0];
    const rows = columns.map(({ name, values }) => {
      const spans: Row['spans'] = [];
      let since: number | undefined;
      times.forEach((time, step) => {
        if (values[step] === null) since = undefined;
        else {
          since ??= time;
          if (time - since < pending) return;
          const last = spans.at(-1);
          if (last && last.end === time) last.end = time + STEP;
          else spans.push({ start: time, end: time + STEP, colour: bad, text: 'would have fired' });
        }
      });
      count += spans.length;
      total += spans.reduce((sum, span) => sum + span.end - span.start, 0);
      return { name, spans };
    });
    return { rows: rows.filter(({ spans }) => spans.length), times: count, seconds: total };
  }

  async function save(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    try {
      const { data } = await get<{ groups: Group[] }>('api/v1/rules');
      if (data.groups.some((group) => group.file === 'alerts' && group.name === name)) {
        mistake = `There is an alert ${name} already: choose another name, or change it on the page Alerts.`;
        return;
      }
      const annotations = summary ? { summary } : {};
      const rule = { alert: name, expr: expression, for: duration, labels: { severity }, annotations };
      // JSON is YAML, too.
      const body = JSON.stringify({ name, interval: '30s', rules: [rule] });
      await send('config/v1/rules/alerts', {
        method: 'POST',
        body,
        headers: { 'Content-Type': 'application/yaml' },
      });
      onclose();
      go('alerts/rules');
    } catch (error) {
      mistake = reason(error);
    }
  }
</script>

<Dialog title="Make an alert" isWide {onclose}>
  <form class="stack" onsubmit={save}>
    <pre class="card query">{operand}</pre>
    <div class="row">
      <label class="field">
        is <select bind:value={operator}>
          {#each ['>', '>=', '<', '<=', '==', '!='] as one (one)}<option>{one}</option>{/each}
        </select>
      </label>
      <label class="field">
        the limit <input bind:value={limit} inputmode="decimal" required size="10" />
      </label>
      <label class="field">for <input bind:value={duration} size="6" required /></label>
      <label class="field">
        Severity <select bind:value={severity}>
          <option>info</option><option>warning</option><option>critical</option>
        </select>
      </label>
    </div>
    <section class="preview" aria-label="The last week">
      {#if limit === ''}<p class="quiet">With a limit, you see here when the alert would have fired.</p>
      {:else if !preview}<p class="quiet">Looking at the last week …</p>
      {:else}
        <p role="status">
          {#if preview.times}It would have fired {preview.times === 1 ? 'once' : `${preview.times} times`} in the
            last week, for {durationText(preview.seconds)} in total.
          {:else}It would not have fired in the last week.{/if}
        </p>
        {#if preview.rows.length}<StateTimeline
            rows={preview.rows.slice(0, SHOWN)}
            range={preview.range}
          />{/if}
      {/if}
    </section>
    <label class="field">
      Name <input bind:value={name} required placeholder="CheckoutsFail" pattern="\S.*" />
    </label>
    <label class="field">
      What the message says <input
        bind:value={summary}
        placeholder={'{{ $labels.instance }} is slow: {{ $value }}'}
      />
    </label>
    {#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
    <button class="primary">Make the alert</button>
  </form>
</Dialog>

<style>
  .query {
    padding: 8px 10px;
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  .preview {
    min-height: 60px;
  }
</style>
