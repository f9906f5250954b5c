<!-- Dialog that evaluates a group's recording rules over a past range. Closing it stops the backfill. -->
<script lang="ts">
  import { onDestroy } from 'svelte';
  import type { RuleGroup } from '#api';
  import { type ApiResponse, post } from '../api/client';
  import { inField } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import { readDuration } from '../duration';

  let { group, onclose }: { group: RuleGroup; onclose: () => void } = $props();
  let duration = $state('1d');
  let progress = $state<number>();
  let samples = $state(0);
  const closing = new AbortController();
  onDestroy(() => closing.abort());

  async function backfill(): Promise<void> {
    const seconds = inField('duration', () => readDuration(duration));
    const end = Date.now() / 1000;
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
      progress = undefined;
      throw error;
    }
  }
</script>

<Dialog title="Backfill {group.name}" isChanged={(progress ?? 1) < 1} question="Stop the backfill?" {onclose}>
  <Form action="Start backfill" onsubmit={backfill}>
    <p>Evaluates the recording rules of this group over a past range, and replaces their results in it.</p>
    <Field label="Duration until now" name="duration" bind:value={duration} required />
    {#if progress === 1}<Notice kind="good">Stored {samples} samples.</Notice>
    {:else if progress !== undefined}<progress value={progress} aria-label="Backfill progress"
      ></progress>{/if}
  </Form>
</Dialog>
