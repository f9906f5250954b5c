<!-- Modal dialog. The browser traps the focus in it and closes it on Escape. -->
<script lang="ts">
  import X from '@lucide/svelte/icons/x';
  import type { Snippet } from 'svelte';
  import { confirmDiscard, guardChanges } from '../unsaved';

  interface Props {
    title: string;
    onclose: () => void;
    isWide?: boolean;
    /** Whether closing the dialog would discard changes. */
    isChanged?: boolean;
    children: Snippet;
  }
  let { title, onclose, isWide = false, isChanged = false, children }: Props = $props();

  let dialog: HTMLDialogElement;
  const id = $props.id();

  $effect(() => dialog.showModal());
  $effect(() => guardChanges(() => isChanged));

  const mayClose = () => !isChanged || confirmDiscard();
</script>

<dialog
  bind:this={dialog}
  class={{ wide: isWide }}
  aria-labelledby={id}
  {onclose}
  onclick={(event) => event.target === dialog && mayClose() && dialog.close()}
  oncancel={(event) => mayClose() || event.preventDefault()}
>
  <div class="inside">
    <header>
      <h2 {id}>{title}</h2>
      <button class="plain icon" aria-label="Close" onclick={() => mayClose() && dialog.close()}>
        <X size={17} />
      </button>
    </header>
    {@render children()}
  </div>
</dialog>

<style>
  dialog {
    width: min(560px, calc(100vw - 24px));
    max-height: calc(100dvh - 32px);
    padding: 0;
    border: 1px solid var(--line);
    border-radius: 12px;
    background: var(--raised);
    color: var(--text);
    box-shadow: var(--shadow);
  }
  .wide {
    width: min(980px, calc(100vw - 24px));
  }
  dialog::backdrop {
    background: rgb(10 14 24 / 45%);
  }
  .inside {
    padding: 14px 18px 18px;
  }
  header {
    display: flex;
    align-items: center;
    justify-content: space-between;
    margin-bottom: 10px;
  }
</style>
