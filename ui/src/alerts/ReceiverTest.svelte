<!-- Button that sends a test notification to a stored receiver. -->
<script lang="ts">
  import type { TestResults as Results } from '#api';
  import { post } from '../api/client';
  import { Action } from '../components/action.svelte';
  import TestResults from './TestResults.svelte';

  let { receiver, labels = [] }: { receiver: string; labels?: string[] } = $props();

  let request = $state.raw<Promise<Results>>();
  const sending = new Action();

  async function send(): Promise<void> {
    // A test alert has a fixed name.
    const label = labels.filter((pair) => !pair.startsWith('alertname='));
    request = post<Results>('api/v1/alerts/test', { receiver, label }).then(({ data }) => data);
    // The results show the error.
    await request.catch(() => {});
  }
</script>

<p><button class="small" onclick={() => sending.run(send)}>Send a test notification to {receiver}</button></p>
{#if request}<TestResults {request} />{/if}
