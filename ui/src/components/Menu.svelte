<!-- Button with a drop-down panel. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    label: string;
    button: Snippet;
    children: Snippet<[() => void]>;
    /** The edge of the button that the panel is aligned with. */
    side?: 'left' | 'right';
    kind?: string;
  }
  let { label, button, children, side = 'left', kind = '' }: Props = $props();

  let isOpen = $state(false);
  let root: HTMLDivElement;
  let opener: HTMLButtonElement;

  function keepOnScreen(panel: HTMLElement): void {
    const [{ left, right }, margin] = [panel.getBoundingClientRect(), 8];
    const shift = Math.max(margin - left, Math.min(0, document.documentElement.clientWidth - margin - right));
    panel.style.translate = `${shift}px`;
  }

  function close(): void {
    isOpen = false;
    opener.focus();
  }
</script>

<svelte:window onpointerdown={(event) => root.contains(event.target as Node) || (isOpen = false)} />

<!-- svelte-ignore a11y_no_static_element_interactions (the handler only closes the panel that the button opened) -->
<div
  class="menu"
  bind:this={root}
  onkeydown={(event) => {
    if (event.key !== 'Escape' || !isOpen) return;
    // A dialog around the menu stays open.
    event.preventDefault();
    event.stopPropagation();
    close();
  }}
>
  <button
    class={kind}
    bind:this={opener}
    aria-expanded={isOpen}
    aria-label={label}
    onclick={() => (isOpen = !isOpen)}
  >
    {@render button()}
  </button>
  {#if isOpen}
    <div class="panel {side}" {@attach keepOnScreen}>{@render children(close)}</div>
  {/if}
</div>

<style>
  .menu {
    position: relative;
    display: inline-flex;
  }
  .panel {
    position: absolute;
    z-index: 20;
    top: calc(100% + 5px);
    min-width: 200px;
    max-width: calc(100vw - 24px);
    padding: 6px;
    border: 1px solid var(--line);
    border-radius: 10px;
    background: var(--raised);
    box-shadow: var(--shadow);
  }
  .left {
    left: 0;
  }
  .right {
    right: 0;
  }
  .panel :global(.item) {
    display: flex;
    justify-content: flex-start;
    width: 100%;
    border: 0;
    background: none;
    font-weight: 400;
    text-align: left;
  }
  .panel :global(.item:hover) {
    background: var(--hover);
  }
</style>
