<!-- Text panel. Scripts, styles and images are removed from its HTML. -->
<script lang="ts">
  import { asObject, type PanelJson } from '../model/grafana';
  import { interpolate, type VariableValues } from '../model/variables';

  let { panel, values }: { panel: PanelJson; values: VariableValues } = $props();

  const options = $derived(asObject(panel.options));
  const text = $derived(interpolate(String(options.content ?? ''), values, 'text'));
  const html = $derived(render(text, String(options.mode ?? 'markdown')));

  async function render(text: string, mode: string): Promise<string> {
    const [{ marked }, { default: purify }] = await Promise.all([import('marked'), import('dompurify')]);
    const html = mode === 'html' ? text : await marked.parse(text);
    return purify.sanitize(html, {
      FORBID_TAGS: ['style', 'img', 'iframe', 'form', 'input', 'svg'],
      FORBID_ATTR: ['style', 'id'],
    });
  }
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
