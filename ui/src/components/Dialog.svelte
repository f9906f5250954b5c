<!-- Modal dialog. It asks before it closes over the unsaved input of its forms. -->
<script lang="ts">
  import X from '@lucide/svelte/icons/x';
  import type { Snippet } from 'svelte';
  import { confirmDiscard, guardChanges } from '../unsaved';
  import { setDialog } from './contexts';

  interface Props {
    title: string;
    onclose: () => void;
    isWide?: boolean;
    /** Whether closing the dialog would lose something besides the input of its forms. */
    isChanged?: boolean;
    /** Replaces the usual question before such a loss. */
    question?: string;
    children: Snippet;
  }
  let { title, onclose, isWide = false, isChanged = false, question, children }: Props = $props();

  let dialog: HTMLDialogElement;
  let isPressedOutside = false;
  const id = $props.id();
  const { guards } = setDialog({ guards: new Set(), requestClose });

  $effect(() => dialog.showModal());
  $effect(() => guardChanges(() => isChanged));

  function requestClose(): void {
    const wouldLose = isChanged || [...guards].some((hasInput) => hasInput());
    if (!wouldLose || confirmDiscard(isChanged ? question : undefined)) dialog.close();
  }

  /** A browser does not let a page prevent the `cancel` of a second Escape. */
  function handleKeydown(event: KeyboardEvent): void {
    if (event.key !== 'Escape' || event.defaultPrevented || event.isComposing) return;
    event.preventDefault();
    requestClose();
  }

  /** A text selection that ends on the backdrop is a click on it too. */
  const handleClick = ({ target }: MouseEvent) => target === dialog && isPressedOutside && requestClose();
</script>

<dialog
  bind:this={dialog}
  class={{ wide: isWide }}
  aria-labelledby={id}
  {onclose}
  onkeydown={handleKeydown}
  onpointerdown={({ target }) => (isPressedOutside = target === dialog)}
  onclick={handleClick}
  oncancel={(event) => event.cancelable && (event.preventDefault(), requestClose())}
>
  <div class="inside">
    <header>
      <h2 {id}>{title}</h2>
      <button type="button" class="plain icon" aria-label="Close" onclick={requestClose}>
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
