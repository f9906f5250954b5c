<!-- Warns if no alert of the tenant can reach anybody. -->
<script lang="ts">
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { fetchReceivers, notifiesAnyone } from './receivers';

  /** In a form, a link would discard the input, so `isInForm` leaves it out. */
  let { isInForm = false }: { isInForm?: boolean } = $props();

  const request = fetchReceivers().then(notifiesAnyone, () => true);
</script>

{#await request then isNotified}
  {#if !isNotified}
    <Notice kind="warn">
      Nobody is notified yet. {#if isInForm}After you create the rule, add a receiver under Alerts >
        Receivers.{:else}<a href={link('alerts/receivers')}>Add a receiver</a> to get notifications.{/if}
    </Notice>
  {/if}
{/await}
