<!-- PromQL input. A plain text area is used until the editor has loaded. -->
<script lang="ts">
  import type { Editor } from './editor';

  interface Props {
    text: string;
    label?: string;
    /** Called with each change of the text. */
    onchange: (text: string) => void;
    onrun: () => void;
  }
  let { text, label = 'PromQL query', onchange, onrun }: Props = $props();

  let host: HTMLDivElement;
  let textarea = $state<HTMLTextAreaElement>();
  let editor = $state.raw<Editor>();

  $effect(() => {
    let isDestroyed = false;
    void import('./editor').then(({ openEditor }) => {
      if (isDestroyed) return;
      const isFocused = document.activeElement === textarea;
      const cursor = textarea?.selectionStart ?? text.length;
      editor = openEditor(host, {
        text,
        cursor,
        label,
        onchange: (typed) => typed === text || onchange(typed),
        onrun: () => onrun(),
      });
      if (isFocused) editor.focus();
    });
    return () => {
      isDestroyed = true;
      editor?.close();
    };
  });
  $effect(() => {
    if (editor) editor.text = text;
  });
</script>

<div class="field">
  <div bind:this={host}></div>
  {#if !editor}
    <textarea
      bind:this={textarea}
      bind:value={() => text, onchange}
      rows="1"
      aria-label={label}
      spellcheck="false"
      onkeydown={(event) => event.key === 'Enter' && !event.shiftKey && (event.preventDefault(), onrun())}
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
