<!-- Dialog that acknowledges an alert, which suppresses repeat notifications for a period. -->
<script lang="ts">
  import type { GettableAlert } from '#api';
  import { post, describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { selectorOf } from './alerts';

  let { alert, onclose }: { alert: Pick<GettableAlert, 'labels'>; onclose: () => void } = $props();
  let comment = $state('');
  let by = $state('');
  let duration = $state('4h');
  let errorMessage = $state('');

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    try {
      await post('api/v1/alerts/acknowledge', {
        match: selectorOf(alert.labels),
        comment,
        for: duration,
        by: by || undefined,
      });
      onclose();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

<Dialog title="Acknowledge {alert.labels.alertname}" {onclose}>
  <form class="stack" onsubmit={submit}>
    <p>
      Acknowledging shows others that you are handling the alert and pauses repeat notifications. The resolved
      notification is still sent.
    </p>
    <label class="field">Your name <input bind:value={by} autocomplete="name" /></label>
    <label class="field">Comment <input bind:value={comment} /></label>
    <label class="field">Duration <input bind:value={duration} required /></label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <button class="primary">Acknowledge</button>
  </form>
</Dialog>
