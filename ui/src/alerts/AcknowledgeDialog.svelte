<!-- Dialog that acknowledges one alert, which suppresses its repeat notifications for a period. -->
<script lang="ts">
  import { post } from '../api/client';
  import type { Labels } from '../charts/series';
  import { inField } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import LabelTags from '../components/LabelTags.svelte';
  import { readDuration } from '../duration';
  import { fingerprintOf } from './link';

  let { labels, onclose }: { labels: Labels; onclose: () => void } = $props();

  let comment = $state('');
  let by = $state('');
  let duration = $state('4h');

  const acknowledge = () =>
    post('api/v1/alerts/acknowledge', {
      fingerprint: fingerprintOf(labels),
      comment,
      for: inField('for', () => readDuration(duration)),
      by: by.trim() || undefined,
    });
</script>

<Dialog title="Acknowledge {labels.alertname}" {onclose}>
  <Form action="Acknowledge" onsubmit={acknowledge} onsaved={onclose}>
    <LabelTags {labels} without={['alertname']} />
    <p>
      Acknowledging shows others that you are handling this one alert, and pauses its repeat notifications.
      The resolved notification is still sent.
    </p>
    <Field label="Your name" name="by" bind:value={by} autocomplete="name" />
    <Field label="Comment" name="comment" bind:value={comment} />
    <Field label="Duration" name="for" bind:value={duration} required />
  </Form>
</Dialog>
