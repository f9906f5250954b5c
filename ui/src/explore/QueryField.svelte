<!-- PromQL input. A plain text area is used until the editor has loaded. -->
<script lang="ts">
  import type { Editor } from './editor';

  interface Props {
    text: string;
    label?: string;
    /** Whether leaving the field also applies a changed query. */
    runsOnBlur?: boolean;
    onrun: (text: string) => void;
  }
  let { text, label = 'PromQL query', runsOnBlur = false, onrun }: Props = $props();

  /** Only another text replaces the draft, not each update of the parent. */
  const applied = $derived(text);
  let draft = $derived(applied);
  let host: HTMLDivElement;
  let textarea = $state<HTMLTextAreaElement>();
  let editor = $state.raw<Editor>();

  $effect(() => {
    let isDestroyed = false;
    void import('./editor').then(({ openEditor }) => {
      if (isDestroyed) return;
      const isFocused = document.activeElement === textarea;
      editor = openEditor(host, {
        text: draft,
        cursor: textarea?.selectionStart ?? draft.length,
        label,
        onchange: (text) => (draft = text),
        onrun: () => onrun(draft.trim()),
      });
      if (isFocused) editor.focus();
    });
    return () => {
      isDestroyed = true;
      editor?.close();
    };
  });
  $effect(() => {
    if (editor) editor.text = draft;
  });

  export function run(): void {
    onrun(draft.trim());
  }
</script>

<div class="field" onfocusout={() => runsOnBlur && draft !== text && run()}>
  <div bind:this={host}></div>
  {#if !editor}
    <textarea
      bind:this={textarea}
      bind:value={draft}
      rows="1"
      aria-label={label}
      spellcheck="false"
      onkeydown={(event) => event.key === 'Enter' && !event.shiftKey && (event.preventDefault(), run())}
    ></textarea>
  {/if}
</div>

<style>
  .field {
    flex: 1;
    gap: 0;
    min-width: 0;
    min-height: 38px;
    border: 1px solid var(--strong-line);
    border-radius: 8px;
    background: var(--surface);
  }
  .field:focus-within {
    border-color: var(--accent);
    box-shadow: 0 0 0 1px var(--accent);
  }
  textarea {
    width: 100%;
    padding: 8px 10px;
    border: 0;
    outline: none;
    background: none;
    font: 13.5px/1.5 var(--mono);
    resize: none;
  }
</style>
