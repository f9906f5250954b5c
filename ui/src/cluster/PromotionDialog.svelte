<!-- Dialog that shows the lag and the risks of promoting a standby, and promotes it. -->
<script lang="ts">
  import type { PromotionReport } from '#api';
  import { post, describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { formatDuration } from '../time.svelte';

  let { tenant, action, onclose }: { tenant: string; action: string; onclose: () => void } = $props();

  let acceptsRisks = $state(false);
  let promoting = $state.raw<Promise<void>>();
  const path = $derived(`api/v1/admin/replication/${encodeURIComponent(tenant)}/${action}`);
  const plan = $derived(post<PromotionReport>(path, { dry_run: 'true' }));

  function promote(): void {
    promoting = post(path, { force: String(acceptsRisks) }).then(onclose);
  }
</script>

<Dialog title="Promote this region for {tenant}" {onclose}>
  <div class="stack">
    {#await plan}
      <p class="quiet">Asking the primary …</p>
    {:then { data: { region, replication, risks } }}
      <p>
        The primary moves from <b>{replication.peer}</b> to <b>{region}</b>. The standby lags by
        {formatDuration(Math.ceil(replication.lagSeconds))}. The former primary sends the missing samples once
        it is reachable.
      </p>
      {#each replication.differences as difference (difference)}
        <Notice kind="warn">Difference: {difference}.</Notice>
      {/each}
      {#each risks as risk (risk)}<Notice kind="bad">Risk: {risk}.</Notice>{/each}
      {#if risks.length}<label class="row">
          <input type="checkbox" bind:checked={acceptsRisks} /> Accept these risks
        </label>{/if}
      {#await promoting}
        <p class="quiet">Promoting …</p>
      {:then}
        <div class="row">
          <button class="primary" disabled={risks.length > 0 && !acceptsRisks} onclick={promote}>
            Promote
          </button>
          <button onclick={onclose}>Cancel</button>
        </div>
      {:catch error}
        <Notice kind="bad">{describeError(error)}</Notice>
      {/await}
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  </div>
</Dialog>
