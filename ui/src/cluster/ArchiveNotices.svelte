<!-- Restores in progress and errors of the archive. It shows nothing in a cluster without an archive. -->
<script lang="ts">
  import { get, reason } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import { poll } from '../time.svelte';
  import type { ArchiveNode } from './status';

  const RENEW_MS = 10_000;

  let nodes = $state.raw<ArchiveNode[]>([]);
  let mistake = $state('');

  async function look(): Promise<void> {
    try {
      const flags = await get<Record<string, string>>('api/v1/status/flags');
      if (!flags.data['archive.url']) return;
      [nodes, mistake] = [(await get<{ nodes: ArchiveNode[] }>('api/v1/status/archive')).data.nodes, ''];
    } catch (error) {
      mistake = reason(error);
    }
  }

  $effect(() => {
    void look();
    return poll(look, RENEW_MS);
  });
</script>

{#if mistake}<Notice kind="warn">The status of the archive is unknown: {mistake}</Notice>{/if}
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
