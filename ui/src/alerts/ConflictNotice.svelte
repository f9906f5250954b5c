<!-- Shows the stored version of a document that could not be saved, and offers to replace it with the draft. -->
<script lang="ts">
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';

  let { stored, onoverwrite }: { stored: string; onoverwrite: () => void } = $props();
</script>

<Notice kind="warn">
  Your draft is kept. {stored
    ? 'Add what you need from the stored version below, and then overwrite it.'
    : ''}
</Notice>
{#if stored}<ScrollArea label="Stored version" isCard><pre>{stored}</pre></ScrollArea>{/if}
<div>
  <button class="danger" onclick={onoverwrite}>
    {stored ? 'Overwrite with my draft' : 'Store my draft'}
  </button>
</div>

<style>
  pre {
    padding: 8px 10px;
  }
</style>
