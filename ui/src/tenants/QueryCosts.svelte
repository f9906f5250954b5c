<!-- Ranks the queries of all nodes by their total cost. -->
<script lang="ts">
  import type { QueryCostsReport } from '#api';
  import { describeError, get } from '../api/client';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { route, updateQuery } from '../router.svelte';
  import { currentTenant } from '../session.svelte';
  import { localTime } from '../time.svelte';
  import PeriodSelect from './PeriodSelect.svelte';
  import QueryLink from './QueryLink.svelte';

  const MEASURES = { duration: 'total time', count: 'runs', samples: 'samples read', memory: 'peak memory' };

  const sort = $derived(route.query.get('sort') ?? 'duration');
  const last = $derived(route.query.get('last') ?? '24h');
  const isForTenant = $derived(route.query.get('scope') === 'tenant');

  async function load(): Promise<QueryCostsReport & { warnings: string[]; time: number }> {
    const parameters = { sort, last, tenant: isForTenant ? currentTenant() : undefined };
    const { data, warnings } = await get<QueryCostsReport>('api/v1/status/query_costs', parameters);
    return { ...data, warnings, time: Date.now() / 1000 };
  }
  let loading = $derived(load());
</script>

<div class="row spread">
  <h2>Most expensive queries</h2>
  <div class="row">
    <select
      aria-label="Tenants to rank"
      value={isForTenant ? 'tenant' : ''}
      onchange={(event) => updateQuery({ scope: event.currentTarget.value })}
    >
      <option value="">All tenants</option>
      <option value="tenant">Tenant {currentTenant()}</option>
    </select>
    <select
      aria-label="Rank by"
      value={sort}
      onchange={(event) => updateQuery({ sort: event.currentTarget.value })}
    >
      {#each Object.entries(MEASURES) as [key, name] (key)}<option value={key}>By {name}</option>{/each}
    </select>
    <PeriodSelect periods={['1h', '6h', '24h']} selected={last} />
    <button onclick={() => (loading = load())}>Refresh</button>
  </div>
</div>
{#await loading}
  <Loading />
{:then { queries, isTruncated, isApproximate, warnings, time }}
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  <ScrollArea label="Most expensive queries" isCard>
    <table>
      <thead>
        <tr>
          <th>Query</th>
          <th class="number">Total time</th>
          <th class="number">Slowest</th>
          <th class="number">Runs</th>
          <th class="number">Samples read</th>
          <th class="number">Peak samples</th>
          <th>Tenant</th>
          <th>By</th>
        </tr>
      </thead>
      <tbody>
        {#each queries as { query, tenants, otherTenants, by, ...cost }, index (index)}
          <tr>
            <td class="mono query"><QueryLink {query} {tenants} /></td>
            <td class="number">{formatValue(cost.seconds, 's')}</td>
            <td class="number">{formatValue(cost.secondsMax, 's')}</td>
            <td class="number">
              {formatValue(cost.count)}
              {#if cost.failures}<span class="tag bad">{formatValue(cost.failures)} failed</span>{/if}
            </td>
            <td class="number">{formatValue(cost.samples)}</td>
            <td class="number">{formatValue(cost.peakSamples)}</td>
            <td>{tenants.join(', ')}{otherTenants ? ` and ${otherTenants} more` : ''}</td>
            <td>{by}</td>
          </tr>
        {:else}<tr><td colspan="8">No queries in this period.</td></tr>{/each}
      </tbody>
    </table>
  </ScrollArea>
  <p class="quiet">
    {isTruncated ? `The top ${queries.length}` : 'All queries'} until {localTime(time)}. The period begins at
    a full hour.
    {#if isApproximate}Totals may be too low, because nodes keep only their most expensive queries.{/if}
  </p>
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  .number {
    white-space: nowrap;
  }
  .query {
    overflow-wrap: anywhere;
  }
</style>
