<!-- Dialog that edits the whole Alertmanager configuration. The server validates it while the user types. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import type { ConfigVersion } from '#api';
  import { describeError } from '../api/client';
  import type { Tagged } from '../api/conditional';
  import Dialog from '../components/Dialog.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import YamlEditor from '../components/YamlEditor.svelte';
  import { type Bundle, decodeBundle, encodeBundle } from './config';
  import { checkConfig, fetchConfigVersions, saveConfig } from './receivers';

  let { onclose }: { onclose: () => void } = $props();

  const DEBOUNCE_MS = 600;

  let versions = $state.raw<ConfigVersion[]>([]);
  let text = $state('');
  let outcome = $state.raw<{ warnings: string[] } | { error: string }>();

  const bundle = $derived(decodeBundle(text));
  const files = $derived(bundle.template_files);

  async function read(): Promise<Tagged> {
    versions = await fetchConfigVersions();
    return { text: encodeBundle(decodeBundle(versions[0]?.text)), tag: versions[0]?.etag ?? undefined };
  }

  $effect(() => {
    const checked = text;
    outcome = undefined;
    if (!checked) return;
    const validate = async () => {
      const result = await checkConfig(checked).catch((error) => ({ error: describeError(error) }));
      if (checked === text) outcome = result;
    };
    const timer = setTimeout(validate, DEBOUNCE_MS);
    return () => clearTimeout(timer);
  });

  const change = (changes: Partial<Bundle>) => (text = encodeBundle({ ...bundle, ...changes }));
  const setTemplate = (name: string, content: string) =>
    change({ template_files: { ...files, [name]: content } });

  function addTemplate(): void {
    let number = 1;
    while (`template-${number}.tmpl` in files) number += 1;
    setTemplate(
      `template-${number}.tmpl`,
      '{{ define "custom.title" }}{{ .CommonLabels.alertname }}{{ end }}\n',
    );
  }

  function removeTemplate(name: string): void {
    const { [name]: _, ...template_files } = files;
    change({ template_files });
  }
</script>

<Dialog title="Alertmanager configuration" isWide {onclose}>
  <YamlEditor
    label="Configuration (YAML)"
    {read}
    write={(text, tag) => saveConfig({ text, tag })}
    bind:text
    {versions}
    canSubmit={!outcome || !('error' in outcome)}
    ondone={onclose}
  >
    {#snippet editor()}
      <label class="field">
        Configuration (YAML)
        <textarea
          class="mono"
          rows="18"
          spellcheck="false"
          bind:value={
            () => bundle.alertmanager_config, (alertmanager_config) => change({ alertmanager_config })
          }></textarea>
      </label>
      {#each Object.entries(files) as [name, content] (name)}
        <label class="field">
          Template {name}
          <textarea
            class="mono"
            rows="5"
            spellcheck="false"
            bind:value={() => content, (typed) => setTemplate(name, typed)}></textarea>
        </label>
        <div>
          <button type="button" class="small" onclick={() => removeTemplate(name)}>Remove {name}</button>
        </div>
      {/each}
      <div><button type="button" onclick={addTemplate}><Plus size={16} /> Add template</button></div>
      {#if !outcome}<Loading text="Validating" />
      {:else if 'error' in outcome}<Notice kind="bad">{outcome.error}</Notice>
      {:else}
        <Notice kind={outcome.warnings.length ? 'warn' : 'good'}>
          {['The configuration is valid.', ...outcome.warnings].join('\n')}
        </Notice>
      {/if}
    {/snippet}
  </YamlEditor>
</Dialog>
