<!-- Notices about integrations whose notifications fail. -->
<script lang="ts">
  import type { DeliveryFailure } from '#api';
  import Notice from '../components/Notice.svelte';
  import { timeAgo } from '../time.svelte';

  let { failures }: { failures: DeliveryFailure[] } = $props();
</script>

{#each failures as { receiver, integration, since, error }, index (index)}
  <Notice kind="bad">
    {`Notifications to ${receiver} (${integration}) fail. The first failure was ${timeAgo(since)}. ${error}`}
  </Notice>
{/each}
