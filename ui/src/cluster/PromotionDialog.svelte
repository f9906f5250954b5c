<!-- Dialog that shows the lag and the risks of promoting a standby, and promotes it. -->
<script lang="ts">
  import type { PromotionReport } from '#api';
  import { post, describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import { formatDuration } from '../time.svelte';

  let { tenant, action, onclose }: { tenant: string; action: string; onclose: () => void } = $props();

  let acceptsRisks = $state(false);
  const path = $derived(`api/v1/admin/replication/${encodeURIComponent(tenant)}/${action}`);
  const plan = $derived(post<PromotionReport>(path, { dry_run: 'true' }));

  const promote = () => post(path, { force: String(acceptsRisks) });
</script>

<Dialog title="Promote this region for {tenant}" {onclose}>
  {#await plan}
    <p class="quiet">Asking the primary …</p>
  {:then { data: { region, replication, risks } }}
    <Form
      action="Promote"
      onsubmit={promote}
      onsaved={onclose}
      canSubmit={!risks.length || acceptsRisks}
      isChanged={false}
    >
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
    </Form>
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
</Dialog>
