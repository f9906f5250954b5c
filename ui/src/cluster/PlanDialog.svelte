<!-- Dialog that previews the moves and risks of a membership change, and applies it. -->
<script lang="ts">
  import type { PlanReport } from '#api';
  import { get, post, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Dialog from '../components/Dialog.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import { formatDuration } from '../time.svelte';

  interface Props {
    action: string;
    title: string;
    parameters: Record<string, string>;
    onclose: () => void;
  }
  let { action, title, parameters, onclose }: Props = $props();

  let isForced = $state(false);
  const plan = $derived(get<PlanReport>('api/v1/status/ring/plan', { action, ...parameters }));

  const apply = () =>
    post(`api/v1/admin/ring/${action}`, { ...parameters, force: isForced ? 'true' : undefined });

  /** The server counts only the data on disk, and the time that the rate limit takes. */
  function describeSize({ bytes, seconds }: PlanReport): string {
    const size = bytes < 2 ** 20 ? 'less than 1 MiB' : `about ${formatValue(bytes, 'bytes')}`;
    return seconds && seconds >= 1 ? `${size}, in at least ${formatDuration(seconds)}` : size;
  }

  /** Returns the number of replicas that each node receives. */
  function movesByNode({ moves }: PlanReport): [string, number][] {
    const counts = new Map<string, number>();
    for (const { to } of moves) counts.set(to, (counts.get(to) ?? 0) + 1);
    return [...counts].sort();
  }
</script>

<Dialog {title} {onclose}>
  {#await plan}
    <p class="quiet">Planning …</p>
  {:then { data }}
    <Form
      action={title}
      onsubmit={apply}
      onsaved={onclose}
      canSubmit={!data.losses.length || isForced}
      isChanged={false}
    >
      {#if data.moves.length}
        <p>
          <b>{data.moves.length}</b> shard replicas will move, with {describeSize(data)}. Reads and writes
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
    </Form>
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
</Dialog>
