<!-- Dialog that silences alerts by label before they fire, for example ahead of maintenance. -->
<script lang="ts">
  import Dialog from '../components/Dialog.svelte';
  import SilenceDialog from './SilenceDialog.svelte';
  import { parseLabelPairs } from './labels';

  let { onclose }: { onclose: () => void } = $props();
  let text = $state('');
  let labels = $state.raw<Record<string, string>>();
</script>

{#if labels}
  <SilenceDialog {labels} {onclose} />
{:else}
  <Dialog title="Silence" onclose={() => labels || onclose()}>
    <form
      class="stack"
      onsubmit={(event) => {
        event.preventDefault();
        labels = parseLabelPairs(text);
      }}
    >
      <label class="field">
        Matchers <input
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
