<!-- Table of active alerts. The parameter `receiver` narrows it to the alerts of a notification. -->
<script lang="ts">
  import CircleCheckBig from '@lucide/svelte/icons/circle-check-big';
  import type { GettableAlert, NotificationReport, RuleGroup } from '#api';
  import { describeError } from '../api/client';
  import { type Labels, seriesName } from '../charts/series';
  import { matchesFilter } from '../components/filter';
  import LabelTags from '../components/LabelTags.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link, linkWith, route, updateQuery } from '../router.svelte';
  import { ago, poll, time } from '../time.svelte';
  import { hasChanges } from '../unsaved';
  import AlertActions from './AlertActions.svelte';
  import {
    type AlertState,
    fetchAlert,
    fetchAlerts,
    fetchNotificationStatus,
    fetchRuleGroups,
    type RuleName,
    STATE_CLASSES,
  } from './alerts';
  import AlertTimeline from './AlertTimeline.svelte';
  import { fingerprintOf } from './link';

  interface AlertRow {
    fingerprint: string;
    labels: Labels;
    annotations: Labels;
    state: AlertState;
    since: string;
    receivers: string[];
  }
  const POLL_INTERVAL_MS = 10_000;
  const ROWS_MAX = 500;

  let rows = $state.raw<AlertRow[]>();
  let ruleNames = $state.raw(new Set<string>());
  let status = $state.raw<NotificationReport>();
  let warnings = $state.raw<string[]>([]);
  let errorMessage = $state('');
  let filter = $derived(route.query.get('filter') ?? '');
  const receiver = $derived(route.query.get('receiver'));

  async function refresh(): Promise<void> {
    try {
      const [alerts, rules, notifications] = await Promise.all([
        fetchAlerts(),
        fetchRuleGroups(),
        fetchNotificationStatus(),
      ]);
      // An alert that has resolved would take its open dialog along.
      if (hasChanges()) return;

      // Two rules can have the same alert.
      const all = [...unsentRows(rules.data.groups, alerts), ...alerts.map(toRow)];
      const unique = [...new Map(all.map((row) => [row.fingerprint, row])).values()];
      rows = unique.sort((a, b) => Number(a.state === 'pending') - Number(b.state === 'pending'));
      ruleNames = new Set(rules.data.groups.flatMap((group) => group.rules.map(({ name }) => name)));
      status = notifications.data;
      warnings = [...rules.warnings, ...notifications.warnings];
      errorMessage = '';
    } catch (error) {
      errorMessage = `${describeError(error)}${rows ? ' The list below is out of date.' : ''}`;
    }
  }

  function toRow({ fingerprint, labels, annotations, startsAt, receivers, status }: GettableAlert): AlertRow {
    let state: AlertState = 'firing';
    if (status.silencedBy.length) state = 'silenced';
    else if (status.inhibitedBy.length) state = 'inhibited';
    else if (status.mutedBy.length) state = 'muted';
    return {
      fingerprint,
      labels,
      annotations,
      state,
      since: startsAt,
      receivers: receivers.map(({ name }) => name),
    };
  }

  /** The alerts that only their rules know: pending ones, and those that go to external Alertmanagers. */
  function unsentRows(groups: RuleGroup[], sent: GettableAlert[]): AlertRow[] {
    const sentNames = new Set(sent.map(({ labels }) => labels.alertname));
    return groups.flatMap(({ shadow, alertRelabelConfigs, rules }) => {
      const alerts = shadow ? [] : rules.flatMap(({ alerts = [] }) => alerts);
      const isUnsent = (labels: Labels) => !alertRelabelConfigs && !sentNames.has(labels.alertname);
      return alerts
        .filter(({ state, labels }) => state === 'pending' || isUnsent(labels))
        .map(({ labels, annotations, state, activeAt }) => {
          const fingerprint = fingerprintOf(labels);
          return {
            fingerprint,
            labels,
            annotations,
            state: state as AlertState,
            since: activeAt,
            receivers: [],
          };
        });
    });
  }

  async function findRule(fingerprint: string): Promise<RuleName | undefined> {
    try {
      const { rule } = (await fetchAlert(fingerprint)).data;
      if (!rule) errorMessage = 'This alert does not come from a rule of this tenant.';
      return rule ?? undefined;
    } catch (error) {
      errorMessage = describeError(error);
      return undefined;
    }
  }

  $effect(() => {
    void time.range;
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });

  /** Alertmanager's links escape the receiver as a regular expression. */
  const isOfReceiver = ({ receivers }: AlertRow) =>
    receivers.some((name) => name === receiver || name === receiver?.replace(/\\(.)/g, '$1'));
  /** The receiver of a link may have been renamed or removed, while its alerts still fire. */
  const hasAlerts = $derived(rows?.some(isOfReceiver) ?? false);
  const visibleRows = $derived(
    (rows ?? [])
      .filter((row) => !hasAlerts || isOfReceiver(row))
      .filter(({ state, labels, annotations }) =>
        matchesFilter(`${state} ${seriesName(labels)} ${annotations.summary ?? ''}`, filter),
      ),
  );
  const undelivered = $derived(new Set(status?.failures.flatMap(({ alerts }) => alerts)));
  const acknowledgements = $derived(new Map(status?.acknowledgements.map((one) => [one.fingerprint, one])));
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
{#if rows?.length}
  <div class="row">
    <input
      bind:value={filter}
      onchange={() => updateQuery({ filter })}
      placeholder="Filter"
      aria-label="Filter the alerts"
    />
    <span class="quiet">{visibleRows.length} of {rows.length}</span>
    {#if hasAlerts}
      <span>Only alerts for <b>{receiver}</b>.</span>
      <a href={linkWith({ receiver: undefined })}>Show all</a>
    {:else if receiver}
      <span>No alert goes to <b>{receiver}</b> now, so all are shown.</span>
    {/if}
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
        {#each visibleRows.slice(0, ROWS_MAX) as { fingerprint, labels, annotations, state, since } (fingerprint)}
          {const acknowledgement = $derived(acknowledgements.get(fingerprint))}
          <tr>
            <td>
              <span class="tag {STATE_CLASSES[state] ?? ''}">{state}</span>
              {#if undelivered.has(fingerprint)}<span class="tag bad">not delivered</span>{/if}
              {#if acknowledgement}<div class="quiet acknowledged" title={acknowledgement.comment}>
                  <CircleCheckBig size={13} />
                  {acknowledgement.by}
                </div>{/if}
            </td>
            <td>
              <a href={link(`alerts/alert/${fingerprint}`)}><b>{labels.alertname ?? fingerprint}</b></a>
              <div>{annotations.summary ?? annotations.description ?? ''}</div>
            </td>
            <td><LabelTags {labels} without={['alertname']} /></td>
            <td class="since" title={since}>{ago(since)}</td>
            <td>
              <div class="row actions">
                <AlertActions
                  {labels}
                  {state}
                  activeAt={since}
                  findRule={ruleNames.has(labels.alertname ?? '') ? () => findRule(fingerprint) : undefined}
                  isAcknowledged={Boolean(acknowledgement)}
                  isSmall
                  onchange={refresh}
                />
              </div>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
  {#if visibleRows.length > ROWS_MAX}<p class="quiet">
      and {visibleRows.length - ROWS_MAX} more. Use the filter.
    </p>{/if}
{:else if rows && !errorMessage}
  <Notice kind={warnings.length ? 'info' : 'good'}>
    No alerts are firing. {#if receiver}Those of the notification have resolved: see the
      <a href={link('alerts/history', { from: 'now-24h' })}>history</a>.{:else if !ruleNames.size}There are no
      rules yet. Create one from a graph in Explore, or load a rule file with saturnctl rules load.{/if}
  </Notice>
{/if}
<AlertTimeline />

<style>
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
