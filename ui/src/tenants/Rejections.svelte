<!-- Rejections tab: the writes that any node has rejected, by tenant, sender and reason. -->
<script lang="ts">
  import type { RejectionsReport } from '#api';
  import { type ApiResponse, describeError, get } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link, route, updateQuery } from '../router.svelte';
  import { canViewCluster, currentTenant } from '../session.svelte';
  import { parseDuration, poll } from '../time.svelte';
  import PeriodSelect from './PeriodSelect.svelte';
  import RejectionCard from './RejectionCard.svelte';

  const POLL_INTERVAL_MS = 10_000;

  const isForAll = $derived(canViewCluster() && route.query.get('scope') === 'all');
  const last = $derived(route.query.get('last') ?? '24h');
  let response = $state.raw<ApiResponse<RejectionsReport>>();
  let errorMessage = $state('');

  async function refresh(signal: AbortSignal): Promise<void> {
    try {
      const seconds = parseDuration(last);
      if (seconds === undefined) throw new Error(`Invalid period: ${last}`);
      const path = isForAll ? 'api/v1/status/rejections' : 'api/v1/rejections';
      response = await get(path, { start: Date.now() / 1000 - seconds }, signal);
      errorMessage = '';
    } catch (error) {
      if (!signal.aborted) [response, errorMessage] = [undefined, describeError(error)];
    }
  }

  $effect(() => {
    const requests = new AbortController();
    response = undefined;
    void refresh(requests.signal);
    const stop = poll(() => refresh(requests.signal), POLL_INTERVAL_MS);
    return () => {
      stop();
      requests.abort();
    };
  });
</script>

<div class="row">
  {#if canViewCluster()}
    <select
      aria-label="Tenants to show"
      value={isForAll ? 'all' : ''}
      onchange={(event) => updateQuery({ scope: event.currentTarget.value }, true)}
    >
      <option value="">Tenant {currentTenant()}</option>
      <option value="all">All tenants</option>
    </select>
  {:else}<b>Tenant {currentTenant()}</b>{/if}
  <PeriodSelect periods={['15m', '1h', '24h', '7d']} selected={last} />
</div>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>
{:else if !response}<Loading />
{:else}
  {#each response.warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#each response.data.rejections as rejection (JSON.stringify( [rejection.tenant, rejection.sender, rejection.reason] ))}
    <RejectionCard {rejection} showsTenant={isForAll} />
  {:else}
    <Notice kind={response.isIncomplete ? 'info' : 'good'}>
      No rejected writes are on record for the last {last}.
    </Notice>
  {/each}

  <section class="stack" aria-labelledby="other-causes">
    <h2 id="other-causes">If samples are still missing</h2>
    <ul>
      {#if !isForAll}
        <li>
          Requests with unknown credentials belong to no tenant. Operators see them under
          {#if canViewCluster()}<a href={link('tenants/rejections', { scope: 'all', last })}>all tenants</a>.
          {:else}all tenants.{/if}
        </li>
      {/if}
      <li>A sender that names no tenant writes to the tenant of its key, or to the default tenant.</li>
      <li>
        Relabeling, <a href={link('tenants/cost')}>aggregation rules</a> and HA deduplication drop samples on purpose,
        without a rejection.
      </li>
      <li>Requests that never reach Saturn appear only in the sender's log.</li>
      <li>Each node keeps these records in memory, until it restarts.</li>
    </ul>
  </section>
{/if}

<style>
  ul {
    margin: 0;
    padding-left: 20px;
    color: var(--quiet);
  }
</style>
