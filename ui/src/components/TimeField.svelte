<!-- Input for a relative or absolute time, with the browser's calendar. -->
<script lang="ts">
  import { localTime, parseTime } from '../time.svelte';
  import Field from './Field.svelte';

  /** In a form, errors refer to the field by its `label`. */
  let { label, text = $bindable() }: { label: string; text: string } = $props();

  const seconds = $derived(parseTime(text));
</script>

<div class="field">
  <Field {label} name={label} bind:value={text} />
  <input
    type="datetime-local"
    aria-label="Calendar for {label}"
    value={seconds === undefined ? '' : localTime(seconds, 'T').slice(0, 16)}
    onchange={({ currentTarget: { value } }) => value && (text = value.replace('T', ' '))}
  />
</div>
