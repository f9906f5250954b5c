<!-- Silences alerts that do not fire yet, before planned work for example. -->
<script lang="ts">
  import Dialog from '../components/Dialog.svelte';
  import SilenceMaker from './SilenceDialog.svelte';
  import { pairsIn } from './labels';

  let { onclose }: { onclose: () => void } = $props();
  let text = $state('');
  let labels = $state.raw<Record<string, string>>();
</script>

{#if labels}
  <SilenceMaker {labels} {onclose} />
{:else}
  <Dialog title="Silence" onclose={() => labels || onclose()}>
    <form
      class="stack"
      onsubmit={(event) => {
        event.preventDefault();
        labels = pairsIn(text);
      }}
    >
      <label class="field">
        Alerts with these labels <input
          bind:value={text}
          required
          pattern=".*=.*"
          placeholder="instance=db-1 severity=warning"
        />
      </label>
      <button class="primary">Next</button>
    </form>
  </Dialog>
{/if}
