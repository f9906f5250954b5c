<!-- Sends a test notification to a receiver, and shows the response of each integration. -->
<script lang="ts">
  import { type ApiResponse, describeError, post } from '../api/client';
  import Notice from '../components/Notice.svelte';

  interface TestResult {
    integration: string;
    delivered: boolean;
    response: string;
  }

  let { receiver, labels }: { receiver: string; labels: string[] } = $props();
  let request = $state.raw<Promise<ApiResponse<{ results: TestResult[] }>>>();

  function send(): void {
    // A test alert has a fixed name.
    request = post('api/v1/alerts/test', {
      receiver,
      label: labels.filter((pair) => !pair.startsWith('alertname=')),
    });
  }
</script>

<p><button class="small" onclick={send}>Send a test notification to {receiver}</button></p>
{#if request}
  {#await request}
    <p class="quiet">Sending…</p>
  {:then { data }}
    {#each data.results as { integration, delivered, response }, index (index)}
      <Notice kind={delivered ? 'good' : 'bad'}>
        {integration}: {delivered ? 'delivered' : 'failed'} ({response})
      </Notice>
    {/each}
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
{/if}
