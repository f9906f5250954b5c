<!-- Table of active alerts, with actions to explain, acknowledge and silence them. -->
<script lang="ts">
  import BellOff from '@lucide/svelte/icons/bell-off';
  import CircleCheckBig from '@lucide/svelte/icons/circle-check-big';
  import HandHelping from '@lucide/svelte/icons/hand-helping';
  import { get, describeError } from '../api/client';
  import { type Matrix, queryRange, stepFor } from '../api/query';
  import { canvasColours } from '../charts/colours';
  import { seriesName, toColumns } from '../charts/series';
  import StateTimeline, { spansOf, type TimelineRow } from '../charts/StateTimeline.svelte';
  import { matchesFilter } from '../components/filter';
  import LabelTags from '../components/LabelTags.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import LinksDialog from '../links/LinksDialog.svelte';
  import { sloLink } from '../services/slos';
  import { hasScope } from '../session.svelte';
  import { ago, poll, time } from '../time.svelte';
  import {
    type Alert,
    fetchAlerts,
    labelsEqual,
    fetchRuleGroups,
    type RuleGroup,
    type HistoryEvent,
  } from './alerts';
  import AcknowledgeDialog from './AcknowledgeDialog.svelte';
  import SilenceDialog from './SilenceDialog.svelte';
  import ExplainDialog from './ExplainDialog.svelte';

  interface AlertRow {
    alert: Alert;
    state: 'pending' | 'firing' | 'silenced' | 'inhibited' | 'muted';
    acknowledgement?: HistoryEvent;
  }
  const STATE_CLASSES = { firing: 'bad', pending: 'warn', silenced: '', inhibited: '', muted: '' };
  const POLL_INTERVAL_MS = 10_000;
  /** The links of an alert begin this many seconds before it. */
  const LEAD_SECONDS = 900;

  let rows = $state.raw<AlertRow[]>();
  let rules = $state.raw<RuleGroup[]>([]);
  let timeline = $state.raw<TimelineRow[]>([]);
  let warnings = $state.raw<string[]>([]);
  let errorMessage = $state('');
  let filter = $state('');
  let dialog = $state.raw<{ kind: 'silence' | 'acknowledge' | 'explain' | 'links'; alert: Alert }>();

  async function refresh(): Promise<void> {
    try {
      const [alerts, response, { data }] = await Promise.all([
        fetchAlerts(),
        fetchRuleGroups(),
        get<{ events: HistoryEvent[] }>('api/v1/alerts/history', { limit: 2000 }),
      ]);
      rules = response.data.groups;
      warnings = response.warnings;
      const firingRows = alerts.map((alert) => toAlertRow(alert, data.events));
      // Pending alerts are reported only by the rules API.
      const pending = rules
        .filter(({ shadow }) => !shadow)
        .flatMap(({ rules }) => rules)
        .flatMap(({ alerts = [] }) => alerts.filter(({ state }) => state === 'pending'));
      const pendingRows = pending.map(({ labels, annotations, activeAt }): AlertRow => {
        const status = { state: 'pending', silencedBy: [], inhibitedBy: [], mutedBy: [] };
        const alert = {
          fingerprint: seriesName(labels),
          labels,
          annotations,
          startsAt: activeAt,
          generatorURL: '',
          receivers: [],
          status,
        };
        return { alert, state: 'pending' };
      });
      rows = [...firingRows, ...pendingRows];
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  function toAlertRow(alert: Alert, events: HistoryEvent[]): AlertRow {
    const { silencedBy, inhibitedBy, mutedBy } = alert.status;
    const state = silencedBy.length
      ? 'silenced'
      : inhibitedBy.length
        ? 'inhibited'
        : mutedBy.length
          ? 'muted'
          : 'firing';
    const acknowledgement = events.find(
      ({ event, labels, time }) =>
        event === 'acknowledged' && time >= alert.startsAt && labelsEqual(labels, alert.labels),
    );
    return { alert, state, acknowledgement };
  }

  $effect(() => {
    void time.range;
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });

  $effect(() => {
    const range = time.range;
    const controller = new AbortController();
    queryRange(
      'max without (alertstate) ((ALERTS{alertstate="firing"} * 2) or ALERTS)',
      range,
      stepFor(range, 300),
      controller.signal,
    ).then(
      (response) => (timeline = toTimelineRows(response)),
      () => {},
    );
    return () => controller.abort();
  });

  function toTimelineRows({ data, start, end, step }: Matrix): TimelineRow[] {
    const names = data.result.map(({ metric: { alertname = '', alertstate: _, __name__: __, ...rest } }) =>
      seriesName({ __name__: alertname, ...rest }),
    );
    const { times, columns } = toColumns(data.result.slice(0, 30), start, end, step, names);
    const { bad, warn } = canvasColours();
    const state = (value: number) =>
      value > 1 ? { colour: bad, text: 'firing' } : { colour: warn, text: 'pending' };
    return columns.map(({ name, values }) => ({ name, spans: spansOf(times, values, state) }));
  }

  const visibleRows = $derived(
    (rows ?? []).filter(({ alert, state }) =>
      matchesFilter(`${state} ${seriesName(alert.labels)} ${alert.annotations.summary ?? ''}`, filter),
    ),
  );
  const ruleOf = ({ labels }: Alert) =>
    rules
      .flatMap((group) => group.rules.map((rule) => ({ group, rule })))
      .find(({ rule }) => rule.name === labels.alertname);
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
{#if rows?.length}
  <div class="row">
    <input bind:value={filter} placeholder="Filter" aria-label="Filter the alerts" />
    <span class="quiet">{visibleRows.length} of {rows.length}</span>
  </div>
  <ScrollArea label="Alerts" isCard>
    <table>
      <thead>
        <tr>
          <th>State</th><th>Alert</th><th>Labels</th><th>Since</th><th>
            <span class="hidden">Actions</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {#each visibleRows as { alert, state, acknowledgement } (alert.fingerprint)}
          <tr>
            <td>
              <span class="tag {STATE_CLASSES[state]}">{state}</span>
              {#if acknowledgement}<div class="quiet acknowledged" title={acknowledgement.detail}>
                  <CircleCheckBig size={13} />
                  {acknowledgement.by}
                </div>{/if}
            </td>
            <td>
              <b>{alert.labels.alertname}</b>
              <div>{alert.annotations.summary ?? alert.annotations.description ?? ''}</div>
            </td>
            <td><LabelTags labels={alert.labels} without={['alertname']} /></td>
            <td class="since" title={alert.startsAt}>{ago(alert.startsAt)}</td>
            <td>
              <div class="row actions">
                {#if alert.labels.sloth_service && alert.labels.sloth_slo}
                  <a
                    class="button small"
                    href={sloLink(
                      { service: alert.labels.sloth_service, name: alert.labels.sloth_slo },
                      { from: 'now-6h' },
                    )}
                  >
                    SLO
                  </a>
                {/if}
                <button class="small" onclick={() => (dialog = { kind: 'links', alert })}>Links</button>
                {#if ruleOf(alert)}<button
                    class="small"
                    onclick={() => (dialog = { kind: 'explain', alert })}
                  >
                    Explain
                  </button>{/if}
                {#if hasScope('rules') && state !== 'pending'}
                  <button class="small" onclick={() => (dialog = { kind: 'acknowledge', alert })}>
                    <HandHelping size={14} /> Acknowledge
                  </button>
                  <button class="small" onclick={() => (dialog = { kind: 'silence', alert })}>
                    <BellOff size={14} /> Silence
                  </button>
                {/if}
              </div>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
{:else if rows}
  <Notice kind="good">
    No alerts are firing. {rules.length
      ? ''
      : 'There are no rules yet. Create one from a graph in Explore, or load a rule file with saturnctl rules load.'}
  </Notice>
{/if}
{#if timeline.length}
  <section class="card stack when" aria-label="Alert timeline">
    <h2>Timeline</h2>
    <StateTimeline rows={timeline} range={time.range} />
  </section>
{/if}

{#if dialog?.kind === 'silence'}
  <SilenceDialog labels={dialog.alert.labels} onclose={() => ((dialog = undefined), void refresh())} />
{:else if dialog?.kind === 'acknowledge'}
  <AcknowledgeDialog alert={dialog.alert} onclose={() => ((dialog = undefined), void refresh())} />
{:else if dialog?.kind === 'links'}
  <LinksDialog
    title="Links"
    labels={dialog.alert.labels}
    range={{ start: Date.parse(dialog.alert.startsAt) / 1000 - LEAD_SECONDS, end: Date.now() / 1000 }}
    onclose={() => (dialog = undefined)}
  />
{:else if dialog?.kind === 'explain'}
  {const match = $derived(ruleOf(dialog.alert))}
  {#if match}<ExplainDialog
      group={match.group}
      rule={match.rule.name}
      onclose={() => (dialog = undefined)}
    />{/if}
{/if}

<style>
  .when {
    padding: 12px;
  }
  .since {
    white-space: nowrap;
  }
  .actions {
    flex-wrap: nowrap;
    justify-content: flex-end;
  }
  .acknowledged {
    display: flex;
    align-items: center;
    gap: 4px;
    margin-top: 4px;
    font-size: 12px;
  }
</style>
