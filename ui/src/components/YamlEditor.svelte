<!-- Form that loads, edits and saves a YAML document. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { describeError } from '../api/client';
  import Loading from './Loading.svelte';
  import Notice from './Notice.svelte';

  interface Props {
    label: string;
    load: () => Promise<string>;
    /** Without it, the document is read-only. */
    save?: (text: string) => Promise<unknown>;
    placeholder?: string;
    /** Called when the text starts or stops differing from the stored one. */
    onchange: (isChanged: boolean) => void;
    onsaved?: () => void;
    /** More buttons. `run` shows the error of a failed action. */
    actions?: Snippet<[run: (action: () => Promise<void>) => Promise<void>]>;
  }
  let { label, load, save, placeholder, onchange, onsaved, actions }: Props = $props();

  let text = $state('');
  let stored = $state<string>();
  let isSaved = $state(false);
  let errorMessage = $state('');
  const isChanged = $derived(stored !== undefined && text !== stored);
  $effect(() => onchange(isChanged));

  async function run(action: () => Promise<void>): Promise<void> {
    try {
      await action();
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  void run(async () => {
    text = stored = await load();
  });

  async function store(): Promise<void> {
    const sent = text;
    await save?.(sent);
    [stored, isSaved] = [sent, true];
    onsaved?.();
  }
</script>

<div class="stack">
  {#if stored !== undefined}
    <label class="field">
      {label}
      <textarea class="mono" rows="18" spellcheck="false" readonly={!save} {placeholder} bind:value={text}
      ></textarea>
    </label>
  {:else if !errorMessage}<Loading />{/if}
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
  {#if save && stored !== undefined}
    <div class="row">
      <button class="primary" onclick={() => run(store)}>Save</button>
      {@render actions?.(run)}
      <span class="quiet" role="status">{isSaved && !isChanged ? 'Saved' : ''}</span>
    </div>
  {/if}
</div>
