<!-- Notices about running restores and archive errors. Renders nothing if the cluster has no archive. -->
<script lang="ts">
  import type { ArchiveNodeReport, ArchiveReport } from '#api';
  import { get, describeError } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import { poll } from '../time.svelte';

  const POLL_INTERVAL_MS = 10_000;

  let nodes = $state.raw<ArchiveNodeReport[]>([]);
  let errorMessage = $state('');

  async function refresh(): Promise<void> {
    try {
      const flags = await get<Record<string, string>>('api/v1/status/flags');
      if (!flags.data['archive.url']) return;
      [nodes, errorMessage] = [(await get<ArchiveReport>('api/v1/status/archive')).data.nodes, ''];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

{#if errorMessage}<Notice kind="warn">Failed to load the archive status: {errorMessage}</Notice>{/if}
{#each nodes as { node, error, pending = [], restore } (node)}
  {#if restore?.error}
    <Notice kind="bad">The restore on {node} failed: {restore.error}</Notice>
  {:else if restore?.isRunning}
    <Notice>{node} is restoring from the archive: {restore.done} of {restore.objects} objects.</Notice>
  {/if}
  {#if error}
    <Notice kind={pending.some(({ isLoss }) => isLoss) ? 'bad' : 'warn'}>
      The archive is not up to date on {node}: {error}
    </Notice>
  {/if}
{/each}
