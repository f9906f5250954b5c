<!-- The other regions and the replicated tenants. Renders nothing if no region is registered. -->
<script lang="ts">
  import type { RegionsReport } from '#api';
  import { get, post, describeError } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { session } from '../session.svelte';
  import { formatDuration, poll } from '../time.svelte';
  import PromotionDialog from './PromotionDialog.svelte';
  import VerifiedRange from './VerifiedRange.svelte';

  const POLL_INTERVAL_MS = 5000;

  let status = $state.raw<RegionsReport>();
  let errorMessage = $state('');
  let promotion = $state.raw<{ tenant: string; action: 'failover' | 'failback' }>();

  async function run(tenant: string, action: 'cancel' | 'verify'): Promise<void> {
    try {
      await post(`api/v1/admin/replication/${encodeURIComponent(tenant)}/${action}`, {});
      await refresh();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  async function refresh(): Promise<void> {
    try {
      [status, errorMessage] = [(await get<RegionsReport>('api/v1/status/regions')).data, ''];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

{#if status?.regions.length}
  <section class="card stack" aria-label="Regions">
    <h2>Regions</h2>
    {#if errorMessage}<Notice kind="warn">
        Failed to load the status of the regions: {errorMessage}
      </Notice>{/if}
    {#each status.problems as problem (problem)}<Notice kind="bad">{problem}</Notice>{/each}
    <p class="quiet">This is region <b>{status.name}</b>.</p>
    <ScrollArea label="Other regions">
      <table>
        <thead>
          <tr>
            <th>Region</th><th>URLs</th><th>Version</th><th class="number">Round trip</th><th>State</th>
          </tr>
        </thead>
        <tbody>
          {#each status.regions as { name, urls, version, roundTripSeconds, error } (name)}
            <tr>
              <td>{name}</td>
              <td class="mono">{urls.join(', ')}</td>
              <td>{version ?? '–'}</td>
              <td class="number">
                {error || roundTripSeconds === null ? '–' : `${Math.round(roundTripSeconds * 1000)} ms`}
              </td>
              <td class={{ bad: error }}>{error ?? 'Reachable'}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </ScrollArea>
    {#if status.tenants.length}
      <ScrollArea label="Replicated tenants">
        <table>
          <thead>
            <tr>
              <th>Tenant</th><th>Role here</th><th>Peer</th><th class="number">Lag</th><th>Verified</th><th>
                State
              </th><th> Action </th>
            </tr>
          </thead>
          <tbody>
            {#each status.tenants as { tenant, role, peer, home, lagSeconds, isFirstCopy, isReturning, problem, peerTenant, verification } (tenant)}
              <tr>
                <td>{tenant}</td>
                <td>{role}</td>
                <td>{peerTenant ? `${peer}, as ${peerTenant}` : peer}</td>
                <td class="number">{formatDuration(Math.ceil(lagSeconds))}</td>
                <td><VerifiedRange {verification} /></td>
                <td class={{ bad: problem }}>
                  {problem ??
                    (isReturning ? 'Sending its last samples' : isFirstCopy ? 'First copy' : 'Replicating')}
                </td>
                <td>
                  {#if verification && session.caller?.operates}
                    <button disabled={verification.isRunning} onclick={() => run(tenant, 'verify')}>
                      Verify
                    </button>
                  {/if}
                  {#if role !== 'primary' && session.caller?.operates}
                    <button
                      onclick={() =>
                        (promotion = { tenant, action: home === peer ? 'failover' : 'failback' })}
                    >
                      {home === peer ? 'Fail over' : 'Fail back'}
                    </button>
                    {#if role === 'promoting'}
                      <button onclick={() => run(tenant, 'cancel')}>Cancel handover</button>
                    {/if}
                  {/if}
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      </ScrollArea>
      {#each status.tenants.filter(({ differences }) => differences.length) as { tenant, differences } (tenant)}
        <details>
          <summary>The settings of {tenant} differ from those of its primary</summary>
          <ul>
            {#each differences as difference (difference)}<li>{difference}</li>{/each}
          </ul>
        </details>
      {/each}
    {/if}
  </section>
{/if}
{#if promotion}<PromotionDialog
    {...promotion}
    onclose={() => ((promotion = undefined), void refresh())}
  />{/if}

<style>
  section {
    padding: 12px;
  }
  td.bad {
    color: var(--bad);
  }
</style>
