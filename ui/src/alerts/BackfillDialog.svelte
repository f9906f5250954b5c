<!-- Dialog that evaluates a group's recording rules over a past range. Closing it stops the backfill. -->
<script lang="ts">
  import { onDestroy } from 'svelte';
  import type { RuleGroup } from '#api';
  import { type ApiResponse, describeError, post } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { parseDuration } from '../time.svelte';

  let { group, onclose }: { group: RuleGroup; onclose: () => void } = $props();
  let duration = $state('1d');
  let progress = $state<number>();
  let samples = $state(0);
  let errorMessage = $state('');
  const closing = new AbortController();
  onDestroy(() => closing.abort());

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    const [seconds, end] = [parseDuration(duration), Date.now() / 1000];
    errorMessage = seconds ? '' : 'Enter a duration, such as 7d.';
    if (!seconds) return;
    samples = 0;
    try {
      for (let start: number | null = end - seconds; start !== null;) {
        progress = 1 - (end - start) / seconds;
        const step: ApiResponse<{ samples: number; next: number | null }> = await post(
          'api/v1/alerting/backfill',
          { namespace: group.file, group: group.name, start, end },
          closing.signal,
        );
        samples += step.data.samples;
        start = step.data.next;
      }
      progress = 1;
    } catch (error) {
      [progress, errorMessage] = [undefined, describeError(error)];
    }
  }
</script>

<Dialog title="Backfill {group.name}" {onclose}>
  <form class="stack" onsubmit={submit}>
    <p>Evaluates the recording rules of this group over a past range, and replaces their results in it.</p>
    <label class="field">Duration until now <input bind:value={duration} required /></label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    {#if progress === undefined}
      <button class="primary">Start backfill</button>
    {:else if progress < 1}
      <progress value={progress} aria-label="Backfill progress"></progress>
    {:else}
      <Notice kind="good">Stored {samples} samples.</Notice>
    {/if}
  </form>
</Dialog>
