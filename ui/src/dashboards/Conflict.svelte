<!-- Offers the ways to save a dashboard of which someone else has stored another version. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import Notice from '../components/Notice.svelte';

  interface Props {
    /** Describes the conflict. */
    children: Snippet;
    oncopy: () => void;
    onoverwrite: () => void;
  }
  let { children, oncopy, onoverwrite }: Props = $props();
</script>

<Notice kind="bad">
  <div class="stack">
    <div>{@render children()} If you overwrite it, the history keeps all versions.</div>
    <div class="row">
      <button onclick={oncopy}>Save as a copy</button>
      <button onclick={onoverwrite}>Overwrite</button>
    </div>
  </div>
</Notice>

<style>
  .stack {
    white-space: normal;
  }
</style>
