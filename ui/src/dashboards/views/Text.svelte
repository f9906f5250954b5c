<!-- Text panel. Scripts, styles and images are removed from its HTML. -->
<script lang="ts">
  import { asObject, type PanelJson } from '../model/grafana';
  import { renderText } from '../model/markup';
  import { interpolate, type VariableValues } from '../model/variables';

  let { panel, values }: { panel: PanelJson; values: VariableValues } = $props();

  const options = $derived(asObject(panel.options));
  const content = $derived(String(options.content ?? ''));
  const text = $derived(interpolate(content, values, 'text'));
  const html = $derived(renderText(content, String(options.mode ?? 'markdown'), values));
</script>

{#if options.mode === 'code'}
  <pre class="text">{text}</pre>
{:else}
  <!-- eslint-disable-next-line svelte/no-at-html-tags (the HTML is sanitised) -->
  <div class="text">{#await html}{text}{:then html}{@html html}{/await}</div>
{/if}

<style>
  .text {
    height: 100%;
    overflow: auto;
    overflow-wrap: anywhere;
  }
</style>
