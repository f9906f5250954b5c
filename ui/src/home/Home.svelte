<!-- Home page: status overview and links to dashboards. In the demo, it also shows the tour. -->
<script lang="ts">
  import type { ActiveAlert, CardinalityReport, DashboardSummary, RingReport } from '#api';
  import { fetchActiveAlerts } from '../alerts/alerts';
  import FailingDeliveries from '../alerts/FailingDeliveries.svelte';
  import { ApiError, get, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { fetchDashboardGroups } from '../dashboards/model/api';
  import { link } from '../router.svelte';
  import { currentTenant, canViewCluster, hasScope, session } from '../session.svelte';
  import { poll } from '../time.svelte';
  import ClientSetup from './ClientSetup.svelte';

  const POLL_INTERVAL_MS = 10_000;

  let ring = $state.raw<RingReport>();
  let alerts = $state.raw<ActiveAlert[]>();
  let series = $state<number>();
  let dashboards = $state.raw<DashboardSummary[]>([]);
  let errorMessage = $state('');
  let ringError = $state('');
  /** A key with selectors reads only series, and neither alerts nor dashboards. */
  let isRestricted = $state(false);
  let isLoading = $state(true);

  /** Loads each statistic independently, so that one failed request does not hide the others. */
  function refresh(): void {
    if (!hasScope('read')) return;
    const ofAlerts = fetchActiveAlerts().then(
      ({ data }) => ([alerts, errorMessage] = [data.alerts.filter(({ state }) => state === 'firing'), '']),
      (error) => {
        alerts = undefined;
        isRestricted = error instanceof ApiError && error.status === 403;
        errorMessage = isRestricted ? '' : describeError(error);
      },
    );
    const ofSeries = get<CardinalityReport>('api/v1/cardinality/metrics', { limit: 1 }).then(
      ({ data }) => (series = data.series),
      () => (series = undefined),
    );
    void Promise.all([ofAlerts, ofSeries]).then(() => (isLoading = false));
    if (!canViewCluster()) return;
    get<RingReport>('api/v1/status/ring').then(
      ({ data }) => ([ring, ringError] = [data, '']),
      (error) => ([ring, ringError] = [undefined, describeError(error)]),
    );
  }

  $effect(() => {
    refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
  if (hasScope('read'))
    void fetchDashboardGroups().then(
      ({ own, ready }) => (dashboards = [...own, ...ready]),
      () => {},
    );

  const aliveNodes = $derived(
    ring?.members.filter(({ state, standing }) => state === 'alive' && standing !== 'frontend').length ?? 0,
  );
  const totalNodes = $derived(ring?.members.filter(({ standing }) => standing !== 'frontend').length ?? 0);
</script>

<div class="stack">
  {#if session.isDemo}
    {#await import('./Tour.svelte') then { default: Tour }}<Tour />{/await}
  {:else}
    <h1>Saturn</h1>
  {/if}
  {#if errorMessage || ringError}<Notice kind="bad">{errorMessage || ringError}</Notice>{/if}
  {#if !hasScope('read')}
    <Notice>
      You cannot read the data of this tenant. That needs a key with the scope <code>read</code>.
    </Notice>
    {#if hasScope('write')}<ClientSetup />{/if}
  {:else if isLoading}
    <Loading />
  {:else if isRestricted}
    <Notice>
      Your key reads only the series that match its selectors, and no alerts or dashboards.
      {#if series !== undefined}{formatValue(series)} of them are active.{/if}
      <a href={link('explore/metrics')}>Browse them</a>
    </Notice>
  {:else}
    <FailingDeliveries />
    <div class="facts">
      {#if ring}
        <a class="card" href={link('cluster')}>
          <span class="quiet">Nodes</span>
          <b class={aliveNodes < totalNodes ? 'bad' : ''}>{aliveNodes} of {totalNodes}</b>
          <span class="quiet">
            {ring.shardsWithoutQuorum
              ? `${ring.shardsWithoutQuorum} shards without quorum`
              : 'all shards have quorum'}
          </span>
        </a>
      {/if}
      <a class="card" href={link('alerts')}>
        <span class="quiet">Alerts</span>
        <b class={alerts?.length ? 'bad' : ''}>
          {#if !alerts}–{:else if alerts.length}{alerts.length}
            firing{:else}0 firing{/if}
        </b>
        <span class="quiet">
          {alerts
            ? (alerts[0]?.annotations.summary ?? alerts[0]?.labels.alertname ?? 'no active alerts')
            : 'status unavailable'}
        </span>
      </a>
      <a class="card" href={link('tenants/series')}>
        <span class="quiet">Active series</span>
        <b>{series === undefined ? '–' : formatValue(series)}</b>
        <span class="quiet">in tenant {currentTenant()}</span>
      </a>
    </div>
    {#if series === 0}
      <p>This tenant has no active series. <a href={link('tenants/rejections')}>Where are my samples?</a></p>
      <ClientSetup />
    {:else}
      <section class="card next" aria-label="Dashboards">
        <h2>Dashboards</h2>
        <ul>
          {#each dashboards.slice(0, 8) as { uid, title } (uid)}<li>
              <a href={link(`dashboards/${encodeURIComponent(uid)}`)}>{title}</a>
            </li>{/each}
          <li><a href={link('dashboards')}>All dashboards</a></li>
        </ul>
      </section>
      <details class="card next">
        <summary><h2>Send more metrics</h2></summary>
        <ClientSetup />
      </details>
    {/if}
  {/if}
</div>

<style>
  .facts {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(200px, 1fr));
    gap: 12px;
  }
  .facts a {
    display: flex;
    flex-direction: column;
    gap: 2px;
    padding: 14px 16px;
    color: inherit;
    text-decoration: none;
  }
  .facts a:hover {
    border-color: var(--accent);
  }
  .facts b {
    font-size: 22px;
    letter-spacing: -0.01em;
  }
  .facts .bad {
    color: var(--bad);
  }
  .next {
    padding: 14px 16px;
  }
  summary h2 {
    display: inline;
  }
  ul {
    columns: 260px;
    margin: 8px 0 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: 3px 0;
  }
</style>
