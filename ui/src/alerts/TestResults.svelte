<!-- Shows the response of each integration to a test notification. -->
<script lang="ts">
  import type { TestResult } from '#api';
  import { describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';

  let { request }: { request: Promise<{ results: TestResult[] }> } = $props();
</script>

{#await request}
  <Loading text="Sending" />
{:then { results }}
  {#each results as { integration, delivered, response }, index (index)}
    <Notice kind={delivered ? 'good' : 'bad'}>
      {integration}: {delivered ? 'delivered' : 'failed'} ({response})
    </Notice>
  {/each}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}
