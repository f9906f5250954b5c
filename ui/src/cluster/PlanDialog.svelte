<!-- Dialog that previews the moves and risks of a membership change, and applies it. -->
<script lang="ts">
  import type { PlanReport } from '#api';
  import { get, post, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { formatDuration } from '../time.svelte';

  interface Props {
    action: string;
    title: string;
    parameters: Record<string, string>;
    onclose: () => void;
  }
  let { action, title, parameters, onclose }: Props = $props();

  let errorMessage = $state('');
  let isForced = $state(false);
  let isBusy = $state(false);
  const plan = $derived(get<PlanReport>('api/v1/status/ring/plan', { action, ...parameters }));

  async function apply(): Promise<void> {
    isBusy = true;
    try {
      await post(`api/v1/admin/ring/${action}`, { ...parameters, force: isForced ? 'true' : undefined });
      onclose();
    } catch (error) {
      errorMessage = describeError(error);
    }
    isBusy = false;
  }

  /** Returns the number of replicas that each node receives. */
  function movesByNode({ moves }: PlanReport): [string, number][] {
    const counts = new Map<string, number>();
    for (const { to } of moves) counts.set(to, (counts.get(to) ?? 0) + 1);
    return [...counts].sort();
  }
</script>

<Dialog {title} {onclose}>
  <div class="stack">
    {#await plan}
      <p class="quiet">Planning …</p>
    {:then { data }}
      {#if data.moves.length}
        <p>
          <b>{data.moves.length}</b> shard replicas will move, about {formatValue(
            data.bytes,
            'bytes',
          )}{data.seconds === null ? '' : `, in about ${formatDuration(data.seconds)}`}. Reads and writes
          continue during the move.
        </p>
        <ul>
          {#each movesByNode(data) as [node, count] (node)}<li>{node} receives {count}</li>{/each}
        </ul>
      {:else}<p>No data will move.</p>{/if}
      {#each data.risks as risk (risk)}<Notice kind="warn">{risk}</Notice>{/each}
      {#each data.losses as loss (loss)}<Notice kind="bad">{loss}</Notice>{/each}
      {#if data.losses.length}<label class="row">
          <input type="checkbox" bind:checked={isForced} /> Proceed anyway
        </label>{/if}
      {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
      <div class="row">
        <button class="primary" disabled={isBusy || (data.losses.length > 0 && !isForced)} onclick={apply}>
          {title}
        </button>
        <button onclick={onclose}>Cancel</button>
      </div>
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  </div>
</Dialog>
