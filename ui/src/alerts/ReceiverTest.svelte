<!-- Button that sends a test notification to a stored receiver. -->
<script lang="ts">
  import type { TestResults as Results } from '#api';
  import { post } from '../api/client';
  import TestResults from './TestResults.svelte';

  let { receiver, labels = [] }: { receiver: string; labels?: string[] } = $props();

  let request = $state.raw<Promise<Results>>();

  function send(): void {
    // A test alert has a fixed name.
    const label = labels.filter((pair) => !pair.startsWith('alertname='));
    request = post<Results>('api/v1/alerts/test', { receiver, label }).then(({ data }) => data);
  }
</script>

<p><button class="small" onclick={send}>Send a test notification to {receiver}</button></p>
{#if request}<TestResults {request} />{/if}
