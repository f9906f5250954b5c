<!-- Button that sends a test notification to a stored receiver. -->
<script lang="ts">
  import { post } from '../api/client';
  import type { TestResult } from './receivers';
  import TestResults from './TestResults.svelte';

  let { receiver, labels = [] }: { receiver: string; labels?: string[] } = $props();

  let request = $state.raw<Promise<{ results: TestResult[] }>>();

  function send(): void {
    // A test alert has a fixed name.
    const label = labels.filter((pair) => !pair.startsWith('alertname='));
    request = post<{ results: TestResult[] }>('api/v1/alerts/test', { receiver, label }).then(
      ({ data }) => data,
    );
  }
</script>

<p><button class="small" onclick={send}>Send a test notification to {receiver}</button></p>
{#if request}<TestResults {request} />{/if}
