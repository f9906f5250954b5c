<!-- The page of one alert: its annotations, graph, notifications, history and actions. -->
<script lang="ts">
  import BookOpen from '@lucide/svelte/icons/book-open';
  import ScanSearch from '@lucide/svelte/icons/scan-search';
  import { untrack } from 'svelte';
  import type { AlertDetails } from '#api';
  import { describeError } from '../api/client';
  import LabelTags from '../components/LabelTags.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { link, route, updateQuery } from '../router.svelte';
  import { localTime, poll, tick, timeAgo } from '../time.svelte';
  import AlertActions from './AlertActions.svelte';
  import AlertGraph from './AlertGraph.svelte';
  import AlertNotifications from './AlertNotifications.svelte';
  import { fetchAlert, STATE_CLASSES } from './alerts';
  import EventTable from './EventTable.svelte';
  import FailureNotices from './FailureNotices.svelte';
  import { incidentAt } from './incident';

  let { fingerprint }: { fingerprint: string } = $props();

  const POLL_INTERVAL_MS = 10_000;
  const GRAPH_INTERVAL_MS = 60_000;
  /** The graph shows this many seconds before the alert, and after its end. */
  const CONTEXT_SECONDS = 3600;
  /** The search for a cause begins this long before the condition held, and covers its first half hour. */
  const LEAD_SECONDS = 120;
  const CHANGE_SECONDS_MAX = 1800;

  let alert = $state.raw<AlertDetails>();
  let warnings = $state.raw<string[]>([]);
  let errorMessage = $state('');

  const seconds = (time: string) => Math.floor(Date.parse(time) / 1000);
  const isoTime = (time: number) => new Date(time * 1000).toISOString();
  /** Annotations come from label values, so only web addresses become links. */
  const webAddress = (text?: string | null) =>
    text && /^https?:\/\/\S+$/i.test(text.trim()) ? text.trim() : undefined;

  async function refresh(): Promise<void> {
    try {
      const response = await fetchAlert(fingerprint, route.query.get('start') ?? undefined);
      if (!alert) showIncident(response.data);
      alert = response.data;
      warnings = response.warnings;
      errorMessage = '';
    } catch (error) {
      errorMessage = `${describeError(error)}${alert ? ' This page is out of date.' : ''}`;
    }
  }

  /** Sets the time range, unless the link has one. The link of a notification may be of an earlier incident. */
  function showIncident({ activeAt, resolvedAt }: AlertDetails): void {
    if (route.query.has('from') || !activeAt || route.path[2] !== fingerprint) return;
    const start = Math.min(seconds(activeAt), Number(route.query.get('start')) || Infinity);
    const end = resolvedAt ? seconds(resolvedAt) + CONTEXT_SECONDS : Infinity;
    updateQuery({
      from: isoTime(start - CONTEXT_SECONDS),
      to: end < Date.now() / 1000 ? isoTime(end) : undefined,
    });
  }

  const incident = $derived(alert && incidentAt(alert, Number(route.query.get('start')) || undefined));

  function changesLink({ graph }: AlertDetails): string | undefined {
    if (!graph || !incident) return undefined;
    const end = Math.min(incident.end ?? Math.floor(Date.now() / 1000), incident.start + CHANGE_SECONDS_MAX);
    const start = incident.start - LEAD_SECONDS;
    return link('changes', {
      q: graph.changesQuery,
      start: String(start),
      end: String(end),
      alert: fingerprint,
    });
  }

  $effect(() => {
    untrack(refresh);
    return poll(refresh, POLL_INTERVAL_MS);
  });
  $effect(() => poll(tick, GRAPH_INTERVAL_MS));
</script>

<div class="stack">
  <div class="row spread">
    <div class="row">
      <h1><a href={link('alerts')}>Alerts</a> / {alert?.labels.alertname ?? fingerprint}</h1>
      {#if alert}<span class="tag {STATE_CLASSES[alert.state] ?? ''}">{alert.state}</span>{/if}
    </div>
    {#if alert?.graph}<TimePicker />{/if}
  </div>
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{:else if !alert}<Loading />{/if}
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if alert}
    {const { labels, annotations, rule, activeAt, resolvedAt } = $derived(alert)}
    {const runbook = $derived(webAddress(annotations.runbook_url ?? annotations.runbook))}
    {const changes = $derived(changesLink(alert))}
    <FailureNotices failures={alert.failures} />
    {#if rule?.lastError}<Notice kind="warn">The rule cannot be evaluated: {rule.lastError}</Notice>{/if}
    {#if incident && activeAt && incident.start < seconds(activeAt)}
      <Notice>
        This link and "What changed?" refer to the incident of {localTime(incident.start)}.
        <a href={link(`alerts/alert/${encodeURIComponent(fingerprint)}`)}>Show the latest one</a>
      </Notice>
    {/if}
    <section class="card stack" aria-label="Summary">
      {#if annotations.summary}<h2>{annotations.summary}</h2>{/if}
      {#if annotations.description}<p class="text">{annotations.description}</p>{/if}
      <LabelTags {labels} without={['alertname']} />
      <p class="quiet">
        {#if activeAt}Began {timeAgo(activeAt)}.{/if}
        {#if resolvedAt}Resolved {timeAgo(resolvedAt)}.{/if}
      </p>
      {#each Object.entries(annotations).filter(([name]) => name !== 'summary' && name !== 'description') as [name, text] (name)}
        <p class="text">
          <span class="quiet">{name}</span>
          {#if webAddress(text)}<a href={webAddress(text)} target="_blank" rel="noreferrer">
              {text}
            </a>{:else}{text}{/if}
        </p>
      {/each}
      <div class="row">
        {#if changes}<a class="button primary" href={changes}><ScanSearch size={15} /> What changed?</a>{/if}
        {#if runbook}<a class="button" href={runbook} target="_blank" rel="noreferrer">
            <BookOpen size={15} /> Runbook
          </a>{/if}
        {#if !rule && webAddress(alert.generatorURL)}
          <a class="button" href={webAddress(alert.generatorURL)} target="_blank" rel="noreferrer">Source</a>
        {/if}
        <AlertActions
          {labels}
          state={alert.state}
          {activeAt}
          isAcknowledged={Boolean(alert.acknowledgement)}
          findRule={rule ? async () => rule : undefined}
          onchange={refresh}
        />
      </div>
    </section>
    {#if rule}<AlertGraph {rule} graph={alert.graph} events={alert.events} />{/if}
    <AlertNotifications {alert} onchange={refresh} />
    <h2>History</h2>
    {#if alert.events.length}<EventTable label="History" events={alert.events} />
    {:else}<p class="quiet">No events in the last week.</p>{/if}
    {#if alert.isHistoryTruncated}<p class="quiet">Older events are left out.</p>{/if}
  {/if}
</div>

<style>
  h1,
  section {
    overflow-wrap: anywhere;
  }
  section {
    padding: 12px;
  }
  .text {
    white-space: pre-line;
  }
</style>
