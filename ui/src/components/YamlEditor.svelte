<!-- Form that edits a YAML document. It never overwrites a version that the user has not seen. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import type { ConfigVersion } from '#api';
  import { describeError } from '../api/client';
  import { isConflict, type Tagged } from '../api/conditional';
  import { localTime } from '../time.svelte';
  import { confirmDiscard } from '../unsaved';
  import type { Action } from './action.svelte';
  import Form from './Form.svelte';
  import Loading from './Loading.svelte';
  import Notice from './Notice.svelte';
  import ScrollArea from './ScrollArea.svelte';

  interface Props {
    label: string;
    read: () => Promise<Tagged>;
    /** Replaces the document with this tag. Returns false if the user has decided not to. */
    write: (text: string, tag?: string) => Promise<unknown>;
    /** Deletes the document with this tag. */
    remove?: (tag?: string) => Promise<unknown>;
    /** The question before that. */
    removalQuestion?: string;
    /** Called when the document is saved or deleted. */
    ondone?: () => void;
    text?: string;
    placeholder?: string;
    /** The current version comes first. */
    versions?: ConfigVersion[];
    canSubmit?: boolean;
    createsObject?: boolean;
    /** Further fields. */
    children?: Snippet;
    /** Replaces the text area. */
    editor?: Snippet;
  }
  let {
    label,
    read,
    write,
    remove,
    removalQuestion,
    ondone,
    text = $bindable(''),
    placeholder,
    versions = [],
    canSubmit,
    createsObject,
    children,
    editor,
  }: Props = $props();

  /** The text that was last loaded or saved. */
  let storedText = $state('');
  let isSaved = $state(false);
  /** The version that someone else has stored in the meantime. */
  let conflicting = $state.raw<Tagged>();
  let overwrites = $state(false);
  // svelte-ignore state_referenced_locally (the editor keeps the document that it was opened with)
  let basis = read();
  const loading = basis.then((loaded) => (text = storedText = loaded.text));

  async function save(): Promise<boolean> {
    const sent = text;
    const { tag } = overwrites && conflicting ? conflicting : await basis;
    overwrites = false;
    try {
      if ((await write(sent, tag)) === false) return false;
    } catch (error) {
      const stored = isConflict(error) ? await read() : undefined;
      if (!stored || stored.tag === tag) throw error;
      conflicting = stored;
      return false;
    }

    storedText = sent;
    isSaved = true;
    conflicting = undefined;
    // Without the new tag, the next save finds a conflict and shows the stored version.
    basis = read().catch(() => ({ text: sent, tag }));
    return true;
  }

  async function askToRemove(run: Action['run']): Promise<void> {
    if (!confirm(removalQuestion) || !(await run(async () => remove?.((await basis).tag)))) return;
    storedText = text;
    ondone?.();
  }

  function showVersion(select: HTMLSelectElement): void {
    const isTyped = text !== storedText && !versions.some((version) => version.text === text);
    if (!isTyped || confirmDiscard()) text = versions[select.selectedIndex]?.text ?? text;
  }
</script>

{#await loading}
  <Loading />
{:then}
  <Form
    action="Save"
    onsubmit={save}
    onsaved={ondone}
    isChanged={text !== storedText}
    {canSubmit}
    {createsObject}
  >
    {@render children?.()}
    {#if editor}{@render editor()}
    {:else}
      <label class="field">
        {label}
        <textarea class="mono" rows="18" spellcheck="false" {placeholder} bind:value={text}></textarea>
      </label>
    {/if}
    {#if conflicting}
      <Notice kind="bad">
        Nothing was saved: someone else has {conflicting.text ? 'stored the version below' : 'deleted this'}.
        Your draft is kept.
      </Notice>
      {#if conflicting.text}
        <ScrollArea label="Stored version" isCard><pre>{conflicting.text}</pre></ScrollArea>
      {/if}
      <label class="row">
        <input type="checkbox" bind:checked={overwrites} /> Overwrite this version when saving
      </label>
    {/if}
    {#snippet buttons(run)}
      {#if remove}<button type="button" class="danger" onclick={() => askToRemove(run)}>Delete</button>{/if}
      {#if versions.length > 1}
        <label class="row">
          Version
          <select onchange={({ currentTarget }) => showVersion(currentTarget)}>
            {#each versions as { version, time, by, text } (version)}
              <option disabled={text === null}>
                {localTime(Date.parse(time) / 1000)} by {by}{text === null ? ', deleted' : ''}
              </option>
            {/each}
          </select>
        </label>
      {/if}
      <span class="quiet" role="status">{isSaved && text === storedText ? 'Saved' : ''}</span>
    {/snippet}
  </Form>
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  pre {
    padding: 8px 10px;
  }
</style>
