<!--
  Form that changes something. It submits once, shows an error at its field, and guards its input until that is saved.
  Other buttons in it need `type="button"`.
-->
<script lang="ts">
  import { type Snippet, tick } from 'svelte';
  import { guardChanges } from '../unsaved';
  import { Action } from './action.svelte';
  import { getDialog, setFormAction } from './contexts';
  import Notice from './Notice.svelte';

  interface Props {
    /** The text of the submit button. */
    action: string;
    /** Saves the input. It may return false if the user has decided not to. */
    onsubmit: () => unknown;
    /** Called after that, unless the user has typed more in the meantime. */
    onsaved?: () => void;
    /** Adds a Cancel button outside of a dialog. */
    oncancel?: () => void;
    canSubmit?: boolean;
    /** Whether submitting again would create a second object instead of updating the first. */
    createsObject?: boolean;
    /** By default, any input counts as a change. */
    isChanged?: boolean;
    children?: Snippet;
    /** More buttons. `run` treats their work like a submission. */
    buttons?: Snippet<[run: Action['run']]>;
  }
  let {
    action,
    onsubmit,
    onsaved,
    oncancel,
    canSubmit = true,
    createsObject = false,
    isChanged,
    children,
    buttons,
  }: Props = $props();

  const dialog = getDialog();
  const request = setFormAction(new Action());
  let form = $state<HTMLFormElement>();
  let inputs = 0;
  let savedInputs = 0;
  let hasLateInput = $state(false);

  const cancel = $derived(oncancel ?? dialog?.requestClose);
  const isSpent = $derived(hasLateInput && createsObject);
  const invalidField = $derived(request.error?.field && form?.elements.namedItem(request.error.field));
  const hasUnsavedInput = () => isChanged ?? inputs > savedInputs;

  $effect(() => guardChanges(hasUnsavedInput));
  $effect(() => {
    dialog?.guards.add(hasUnsavedInput);
    return () => dialog?.guards.delete(hasUnsavedInput);
  });

  async function run(work: () => unknown): Promise<boolean> {
    const isDone = await request.run(work);
    if (!request.error) return isDone;

    await tick();
    if (invalidField instanceof HTMLElement) invalidField.focus();
    form?.querySelector('[role=alert]')?.scrollIntoView({ block: 'nearest' });
    return false;
  }

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    // The dialog of a preview may lie within another form.
    event.stopPropagation();
    if (!canSubmit || isSpent) return;

    const submitted = inputs;
    let outcome: unknown;
    if (!(await run(async () => (outcome = await onsubmit()))) || outcome === false) return;
    savedInputs = submitted;
    hasLateInput = inputs > submitted;
    if (!hasLateInput) onsaved?.();
  }

  function handleInput({ target }: Event): void {
    inputs += 1;
    if (target === invalidField) request.error = undefined;
  }

  /** On a fast network, the first click of a double click is answered before the second. */
  const ignoreSecondClick = (event: MouseEvent) => event.detail > 1 && event.preventDefault();
</script>

<form class="stack" bind:this={form} onsubmit={submit} oninput={handleInput} aria-busy={request.isRunning}>
  {@render children?.()}
  {#if request.error && !invalidField}<Notice kind="bad">{request.error.message}</Notice>{/if}
  {#if createsObject && request.error?.isUncertain}
    <Notice kind="warn">It may have been saved nevertheless.</Notice>
  {/if}
  {#if hasLateInput}
    <Notice kind="warn">
      Saved, but without what you typed in the meantime. {isSpent ? '' : 'Save again to include it.'}
    </Notice>
  {/if}
  <div class="row">
    <!-- A disabled button would lose the focus. -->
    <button
      class="primary"
      disabled={!canSubmit || isSpent}
      aria-disabled={request.isRunning}
      onclick={ignoreSecondClick}
    >
      {action}
    </button>
    {@render buttons?.(run)}
    {#if cancel}<button type="button" onclick={cancel}>{isSpent ? 'Close' : 'Cancel'}</button>{/if}
  </div>
</form>
