<!-- Dialog that edits the whole Alertmanager configuration. The server validates it while the user types. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import type { ConfigVersion } from '#api';
  import { describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { localTime } from '../time.svelte';
  import { type Bundle, decodeBundle, encodeBundle } from './config';
  import { isConflict, type Tagged } from './conditional';
  import ConflictNotice from './ConflictNotice.svelte';
  import { checkConfig, fetchConfig, fetchConfigVersions, saveConfig, taggedVersion } from './receivers';

  let { onclose }: { onclose: () => void } = $props();

  const DEBOUNCE_MS = 600;

  let versions = $state.raw<ConfigVersion[]>([]);
  let bundle = $state<Bundle>();
  let loadedText = $state('');
  let outcome = $state.raw<{ warnings: string[] } | { error: string }>();
  let errorMessage = $state('');
  let conflicting = $state.raw<Tagged>();

  const text = $derived(bundle ? encodeBundle($state.snapshot(bundle)) : '');

  fetchConfigVersions()
    .then((all) => {
      [versions, bundle] = [all, decodeBundle(all[0]?.text)];
      loadedText = text;
    })
    .catch((error) => (errorMessage = describeError(error)));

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

  async function save(replaced: Tagged): Promise<void> {
    try {
      await saveConfig({ text, tag: replaced.tag });
      onclose();
    } catch (error) {
      errorMessage = describeError(error);
      if (isConflict(error)) conflicting = await fetchConfig().catch(() => undefined);
    }
  }

  function addTemplate(files: Record<string, string>): void {
    let number = 1;
    while (`template-${number}.tmpl` in files) number += 1;
    files[`template-${number}.tmpl`] = '{{ define "custom.title" }}{{ .CommonLabels.alertname }}{{ end }}\n';
  }
</script>

<Dialog title="Alertmanager configuration" isWide isChanged={text !== loadedText} {onclose}>
  <div class="stack">
    {#if bundle}
      {const files = $derived(bundle.template_files)}
      <label class="field">
        Configuration (YAML) <textarea
          class="mono"
          rows="18"
          wrap="off"
          spellcheck="false"
          bind:value={bundle.alertmanager_config}></textarea>
      </label>
      {#each Object.keys(files) as name (name)}
        <label class="field">
          Template {name}
          <textarea class="mono" rows="5" spellcheck="false" bind:value={files[name]}></textarea>
        </label>
        <div><button class="small" onclick={() => delete files[name]}>Remove {name}</button></div>
      {/each}
      {#if !outcome}<Loading text="Validating" />
      {:else if 'error' in outcome}<Notice kind="bad">{outcome.error}</Notice>
      {:else}
        <Notice kind={outcome.warnings.length ? 'warn' : 'good'}>
          {['The configuration is valid.', ...outcome.warnings].join('\n')}
        </Notice>
      {/if}
      <div class="row spread">
        <div class="row">
          <button
            class="primary"
            disabled={outcome && 'error' in outcome}
            onclick={() => save(taggedVersion(versions[0]))}
          >
            Save
          </button>
          <button onclick={() => addTemplate(files)}><Plus size={16} /> Add template</button>
        </div>
        {#if versions.length > 1}
          <label class="row">
            Version
            <select
              onchange={(event) => (bundle = decodeBundle(versions[event.currentTarget.selectedIndex]?.text))}
            >
              {#each versions as { version, time, by, text } (version)}
                <option disabled={text === null}>
                  {localTime(Date.parse(time) / 1000)} by {by}{text === null ? ', deleted' : ''}
                </option>
              {/each}
            </select>
          </label>
        {/if}
      </div>
    {:else if !errorMessage}<Loading />{/if}
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    {#if conflicting}<ConflictNotice stored={conflicting.text} onoverwrite={() => save(conflicting!)} />{/if}
  </div>
</Dialog>
