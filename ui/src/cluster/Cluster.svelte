<!-- Cluster page: ring status, members, shard moves and change history. -->
<script lang="ts">
  import type { HistoryEntry, RingReport, ShardReport } from '#api';
  import { get, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { canViewCluster } from '../session.svelte';
  import { formatDuration, localTime, poll } from '../time.svelte';
  import ArchiveNotices from './ArchiveNotices.svelte';
  import MemberTable from './MemberTable.svelte';
  import MissingRanges from './MissingRanges.svelte';
  import Regions from './Regions.svelte';
  import Ring from './Ring.svelte';
  import SecurityDialog from './SecurityDialog.svelte';

  const POLL_INTERVAL_MS = 3000;
  const CHANGES_SHOWN = 12;

  let ring = $state.raw<RingReport>();
  let shards = $state.raw<ShardReport[]>([]);
  let history = $state.raw<HistoryEntry[]>([]);
  let errorMessage = $state('');
  let showsSecurity = $state(false);

  async function refresh(): Promise<void> {
    if (!canViewCluster()) return;
    try {
      const [report, changes] = await Promise.all([
        get<RingReport>('api/v1/status/ring'),
        get<HistoryEntry[]>('api/v1/status/ring/history'),
      ]);
      [ring, history, errorMessage] = [report.data, changes.data.toReversed(), ''];
      const isMoving = ring.movesUnderWay > 0;
      shards = isMoving
        ? (await get<ShardReport[]>('api/v1/status/shards')).data.filter(({ moving }) => moving)
        : [];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });

  const upcoming = $derived(
    ring?.shardGenerations?.filter(({ from }) => !from || Date.parse(from) > Date.now()) ?? [],
  );
  const versions = $derived([...new Set(ring?.members.map(({ version }) => version).filter(Boolean))]);
</script>

<div class="stack">
  <h1>Cluster</h1>
  {#if !canViewCluster()}
    <Notice>Viewing the cluster requires read access to all tenants.</Notice>
  {/if}
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
  {#if ring}
    {#if ring.shardsWithoutQuorum}
      <Notice kind="bad">
        {ring.shardsWithoutQuorum} shards have no quorum. Writes to them fail, and query results may be incomplete.
        If the disks of the missing nodes are permanently lost, run <code>saturnctl ring recover</code>.
      </Notice>
    {:else if ring.underReplicatedShards}
      <Notice kind="warn">
        {ring.underReplicatedShards} shards have a replica down. Reads and writes continue.
      </Notice>
    {/if}
    {#if versions.length > 1}<Notice kind="warn">
        The nodes run different versions: {versions.join(', ')}. Finish the upgrade.
      </Notice>{/if}
    {#if ring.isPaused}<Notice kind="warn">Rebalancing is paused. No new shard moves will start.</Notice>{/if}
    {#each upcoming as { shardsBefore, shards: count, from } (count)}
      <Notice>
        The cluster is growing from {shardsBefore} to {count} shards.
        {from
          ? `Samples from ${from} on will use them.`
          : 'It waits for a quorum of each shard to confirm them.'}
      </Notice>
    {/each}
    <ArchiveNotices />
    <MissingRanges />
    <div class="top">
      <section class="card" aria-label="Ring"><Ring {ring} /></section>
      <section class="card facts" aria-label="Summary">
        <dl>
          <div>
            <dt>Shards</dt>
            <dd>{ring.shards}</dd>
          </div>
          <div>
            <dt>Replication factor</dt>
            <dd>{ring.replicationFactor}</dd>
          </div>
          <div>
            <dt>Moves in progress</dt>
            <dd>{ring.movesUnderWay}</dd>
          </div>
          <div>
            <dt>Moves pending</dt>
            <dd>{ring.movesPlanned ?? '–'}</dd>
          </div>
          <div>
            <dt>Leader</dt>
            <dd>{ring.leader ?? 'none'}</dd>
          </div>
          <div>
            <dt>Version</dt>
            <dd>{versions.join(', ')}</dd>
          </div>
        </dl>
      </section>
    </div>
    <MemberTable {ring} onchange={refresh} />
    <div><button onclick={() => (showsSecurity = true)}>Encryption and certificates</button></div>
    {#if showsSecurity}
      <SecurityDialog nodes={ring.members.map(({ id }) => id)} onclose={() => (showsSecurity = false)} />
    {/if}
    <Regions />
    {#if shards.length}
      <section class="card moves" aria-label="Moves">
        <h2>Shard moves</h2>
        <ScrollArea label="Shards">
          <table>
            <thead>
              <tr>
                <th>Shard</th><th>From</th><th>To</th><th>Step</th><th>Progress</th><th class="number">
                  Copied
                </th>
              </tr>
            </thead>
            <tbody>
              {#each shards as { shard, slots, moving } (shard)}
                {#if moving}
                  {const progress = $derived(moving.progress)}
                  <tr>
                    <td>{shard}</td>
                    <td>{slots[moving.slot]}</td>
                    <td>{moving.to}</td>
                    <td>{moving.step}</td>
                    <td>
                      {#if progress?.windowsTotal}
                        <progress
                          max={progress.windowsTotal}
                          value={progress.windowsDone}
                          aria-label="Shard {shard}"
                        ></progress>
                        {progress.windowsDone} of {progress.windowsTotal}
                      {/if}
                    </td>
                    <td class="number">
                      {progress
                        ? `${formatValue(progress.bytes, 'bytes')} in ${formatDuration(progress.seconds)}`
                        : ''}
                    </td>
                  </tr>
                {/if}
              {/each}
            </tbody>
          </table>
        </ScrollArea>
      </section>
    {/if}
    <section class="card moves" aria-label="Changes">
      <h2>Recent changes</h2>
      <ol>
        {#each history.slice(0, CHANGES_SHOWN) as { at, version, what } (version)}
          <li><span class="quiet mono">{localTime(Date.parse(at) / 1000)}</span> {what}</li>
        {/each}
      </ol>
    </section>
  {/if}
</div>

<style>
  .top {
    display: grid;
    grid-template-columns: minmax(0, 1.2fr) minmax(0, 1fr);
    gap: 12px;
  }
  .facts {
    padding: 14px;
  }
  dl {
    display: grid;
    grid-template-columns: 1fr 1fr;
    gap: 18px;
    margin: 0;
  }
  dt {
    color: var(--quiet);
  }
  dd {
    margin: 0;
    font-size: 20px;
    font-weight: 600;
    overflow-wrap: anywhere;
  }
  .moves {
    padding: 12px;
  }
  ol {
    overflow-wrap: anywhere;
    margin: 8px 0 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: 3px 0;
  }
  @media (max-width: 820px) {
    .top {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
