<!-- Notices about integrations whose notifications fail. -->
<script lang="ts">
  import Notice from '../components/Notice.svelte';
  import { timeAgo } from '../time.svelte';
  import type { Failure } from './alerts';

  let { failures }: { failures: Failure[] } = $props();
</script>

{#each failures as { receiver, integration, since, error }, index (index)}
  <Notice kind="bad">
    {`Notifications to ${receiver} (${integration}) fail. The first failure was ${timeAgo(since)}. ${error}`}
  </Notice>
{/each}
