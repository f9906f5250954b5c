<!--
  Dialog that creates an alerting rule from a query and previews when it would have fired in the last week.
-->
<script lang="ts">
  import { describeError } from '../api/client';
  import { isConflict, writeIf } from '../api/conditional';
  import { expandForRule, queryRange } from '../api/query';
  import { canvasColours } from '../charts/colours';
  import { shortNames, toColumns, type Columns } from '../charts/series';
  import StateTimeline, { type TimelineRow } from '../charts/StateTimeline.svelte';
  import { FieldError, inField } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { readDuration } from '../duration';
  import { navigate } from '../router.svelte';
  import { queryScope } from '../session.svelte';
  import { formatDuration, type TimeRange } from '../time.svelte';
  import {
    anomalyCondition,
    BASELINES,
    joinCondition,
    OPERATORS,
    splitCondition,
    type Anomaly,
  } from './condition';
  import NoReceiverNotice from './NoReceiverNotice.svelte';

  let { query, onclose }: { query: string; onclose: () => void } = $props();

  const WEEK = 7 * 86_400;
  const STEP = 120;
  const DEBOUNCE_MS = 400;
  const ROWS_MAX = 12;
  /** An anomaly must last longer, so that a single spike does not fire. */
  const PENDING_PERIODS = { threshold: '5m', anomaly: '10m' };

  // svelte-ignore state_referenced_locally (the dialog keeps the query that it was opened with)
  const condition = $state(splitCondition(query));
  const anomaly = $state<Anomaly>({ mode: 'weekly', deviations: '4' });
  let type = $state<keyof typeof PENDING_PERIODS>('threshold');
  let duration = $state(PENDING_PERIODS.threshold);
  let name = $state('');
  let severity = $state('warning');
  let summary = $state('');
  let previewError = $state('');
  let preview = $state.raw<{ rows: TimelineRow[]; range: TimeRange; times: number; seconds: number }>();

  /** The expression of the rule, with its variables expanded. */
  let expression = $state('');

  /** The rule reads what the preview reads. */
  const scope = queryScope();
  const sources = {
    source_tenants: scope.tenants.includes('|') ? scope.tenants.split('|') : undefined,
    source_regions: scope.isGlobal ? ['*'] : undefined,
  };

  const lacksThreshold = $derived(type === 'threshold' && condition.threshold === '');

  const expand = async () =>
    expandForRule(
      inField('limit', () =>
        type === 'anomaly' ? anomalyCondition(condition.operand, anomaly) : joinCondition(condition),
      ),
    );

  /** Keeps a pending period that the user has changed. */
  function setType(next: typeof type): void {
    if (duration === PENDING_PERIODS[type]) duration = PENDING_PERIODS[next];
    type = next;
  }

  const pendingSeconds = () => inField('for', () => readDuration(duration, { allowsZero: true }));

  $effect(() => {
    void [type, condition.operator, condition.threshold, anomaly.mode, anomaly.deviations, duration];
    preview = undefined;
    expression = previewError = '';
    if (lacksThreshold) return;
    const controller = new AbortController();
    const timer = setTimeout(() => void loadPreview(controller.signal), DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  });

  async function loadPreview(signal: AbortSignal): Promise<void> {
    const end = Date.now() / 1000;
    const range = { start: end - WEEK, end };
    try {
      const seconds = pendingSeconds();
      const expr = await expand();
      if (signal.aborted) return;
      expression = expr;
      const response = await queryRange(expr, range, STEP, signal);
      const series = response.data.result;
      const names = shortNames(
        series.map(({ metric }) => metric),
        'alert',
      );
      preview = {
        range,
        ...firingPeriods(toColumns(series, response.times, names), seconds),
      };
      previewError = '';
    } catch (error) {
      if (!signal.aborted) previewError = describeError(error);
    }
  }

  /** Computes the firing periods. The condition must hold for `pending` seconds before the alert fires. */
  function firingPeriods({ times, columns }: Columns, pending: number) {
    const { bad } = canvasColours();
    let [count, total] = [0, 0];
    const rows = columns.map(({ name, values }) => {
      const spans: TimelineRow['spans'] = [];
      let since: number | undefined;
      times.forEach((time, step) => {
        if (values[step] === null) since = undefined;
        else {
          since ??= time;
          if (time - since < pending) return;
          const last = spans.at(-1);
          if (last && last.end >= time) last.end = time + STEP;
          else spans.push({ start: time, end: time + STEP, colour: bad, text: 'would have fired' });
        }
      });
      count += spans.length;
      total += spans.reduce((sum, span) => sum + span.end - span.start, 0);
      return { name, spans };
    });
    return { rows: rows.filter(({ spans }) => spans.length), times: count, seconds: total };
  }

  async function save(): Promise<void> {
    pendingSeconds();
    const alert = name.trim();
    const fields = {
      alert,
      for: duration.trim(),
      labels: { severity },
      annotations: summary ? { summary } : {},
    };
    const rules = [{ ...fields, expr: await expand() }];
    // JSON is valid YAML.
    const body = JSON.stringify({ name: alert, alert_interval: '1s', ...sources, rules });
    await writeIf('config/v1/rules/alerts', undefined, body).catch((error: unknown) => {
      if (!isConflict(error)) throw error;
      throw new FieldError(
        'name',
        `${describeError(error)}. Choose another name, or edit it under Alerts > Rules.`,
      );
    });
  }

  function showRules(): void {
    onclose();
    navigate('alerts/rules');
  }
</script>

<Dialog title="Create alert rule" isWide {onclose}>
  <Form action="Create rule" onsubmit={save} onsaved={showRules} createsObject>
    <pre class="card query">{expression || condition.operand}</pre>
    <div class="row">
      <label class="field">
        Type <select bind:value={() => type, setType}>
          <option value="threshold">Fixed limit</option><option value="anomaly">Anomaly</option>
        </select>
      </label>
      {#if type === 'anomaly'}
        <label class="field">
          Baseline <select bind:value={anomaly.mode}>
            {#each Object.entries(BASELINES) as [mode, text] (mode)}<option value={mode}>
                {text}
              </option>{/each}
          </select>
        </label>
        <Field
          label="Tolerance (standard deviations)"
          name="limit"
          bind:value={anomaly.deviations}
          inputmode="decimal"
          required
          size={4}
        />
      {:else}
        <label class="field">
          Condition <select bind:value={condition.operator}>
            {#each OPERATORS as option (option)}<option>{option}</option>{/each}
          </select>
        </label>
        <Field
          label="Threshold"
          name="limit"
          bind:value={condition.threshold}
          inputmode="decimal"
          required
          size={10}
        />
      {/if}
      <Field label="Pending period" name="for" bind:value={duration} size={6} required />
      <label class="field">
        Severity <select bind:value={severity}>
          <option>info</option><option>warning</option><option>critical</option>
        </select>
      </label>
    </div>
    {#if type === 'anomaly' && anomaly.mode !== 'recent'}
      <p class="quiet">
        This baseline needs 23 days of history. With less than two weeks, it is the last day.
      </p>
    {/if}
    <section class="preview" aria-label="Preview of the last week">
      {#if lacksThreshold}<p class="quiet">Enter a threshold to preview when the alert would have fired.</p>
      {:else if previewError}<p class="quiet" role="status">No preview: {previewError}</p>
      {:else if !preview}<Loading text="Evaluating the last week" />
      {:else}
        <p role="status">
          {#if preview.times}It would have fired {preview.times === 1 ? 'once' : `${preview.times} times`} in the
            last week, for {formatDuration(preview.seconds)} in total.
          {:else}It would not have fired in the last week.{/if}
        </p>
        {#if preview.rows.length}<StateTimeline
            rows={preview.rows.slice(0, ROWS_MAX)}
            range={preview.range}
          />{/if}
        {#if preview.rows.length > ROWS_MAX}<p class="quiet">
            and {preview.rows.length - ROWS_MAX} more series
          </p>{/if}
      {/if}
    </section>
    <Field label="Name" name="name" bind:value={name} required placeholder="HighErrorRate" pattern=".*\S.*" />
    <Field
      label="Summary"
      name="summary"
      bind:value={summary}
      placeholder={'{{ $labels.instance }} is slow: {{ $value }}'}
    />
    {#if sources.source_tenants}
      <Notice>The rule will query these tenants: {sources.source_tenants.join(', ')}.</Notice>
    {/if}
    {#if sources.source_regions}<Notice>The rule will query all regions.</Notice>{/if}
    <NoReceiverNotice isInForm />
  </Form>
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
