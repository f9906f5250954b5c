<!-- Dialog that edits a rule group as YAML and can restore earlier versions. -->
<script lang="ts">
  import type { ConfigVersion, ConfigVersions } from '#api';
  import { get, describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { localTime } from '../time.svelte';
  import { deleteIf, isConflict, readIfExists, readTagged, type Tagged, writeIf } from './conditional';
  import ConflictNotice from './ConflictNotice.svelte';

  let { namespace, group, onclose }: { namespace: string; group?: string; onclose: () => void } = $props();

  const EXAMPLE = `name: example
interval: 1m
rules:
  - alert: InstanceDown
    expr: up == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: '{{ $labels.instance }} is down'
`;

  // svelte-ignore state_referenced_locally (the dialog keeps the group that it was opened with)
  let targetNamespace = $state(namespace);
  let text = $state('');
  let loadedText = $state('');
  let loadedTag: string | undefined;
  let conflicting = $state.raw<Tagged>();
  let errorMessage = $state('');
  let versions = $state.raw<ConfigVersion[]>([]);
  const path = (group?: string) =>
    `config/v1/rules/${encodeURIComponent(targetNamespace)}${group ? `/${encodeURIComponent(group)}` : ''}`;

  async function load(): Promise<void> {
    if (!group) {
      text = loadedText = EXAMPLE;
      return;
    }
    try {
      const loaded = await readTagged(path(group));
      text = loadedText = loaded.text;
      loadedTag = loaded.tag;
      versions = (await get<ConfigVersions>('api/v1/alerting/versions', { namespace, group })).data.versions;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  void load();

  /** Returns the name in the draft. The server reports the errors of an invalid one. */
  async function draftName(): Promise<string> {
    const { parseDocument } = await import('yaml');
    return String(parseDocument(text, { schema: 'failsafe' }).get('name') ?? '');
  }

  /** A draft with another name is a new group, unless the user has chosen to replace one. */
  async function save(replaced?: Tagged): Promise<void> {
    let name = '';
    try {
      name = await draftName();
      await writeIf(path(), replaced ? replaced.tag : name === group ? loadedTag : undefined, text);
    } catch (error) {
      errorMessage = describeError(error);
      if (isConflict(error)) conflicting = await readIfExists(path(name)).catch(() => undefined);
      return;
    }

    const question = `Saved as ${name}. Delete the rule group ${group}? Otherwise both are evaluated.`;
    if (group && name !== group && confirm(question)) await remove();
    else onclose();
  }

  async function remove(): Promise<void> {
    try {
      await deleteIf(path(group), loadedTag);
      onclose();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  function askToRemove(): void {
    if (confirm(`Delete the rule group ${group}? Its alerts will be resolved.`)) void remove();
  }
</script>

<Dialog
  title={group ? `${namespace} / ${group}` : 'New rule group'}
  isWide
  isChanged={text !== loadedText}
  {onclose}
>
  <div class="stack">
    {#if !group}<label class="field">Namespace <input bind:value={targetNamespace} /></label>{/if}
    <label class="field">
      Rule group (YAML) <textarea class="mono" rows="18" spellcheck="false" bind:value={text}></textarea>
    </label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    {#if conflicting}<ConflictNotice stored={conflicting.text} onoverwrite={() => save(conflicting)} />{/if}
    <div class="row spread">
      <div class="row">
        <button class="primary" onclick={() => save()}>Save</button>
        {#if group}<button class="danger" onclick={askToRemove}>Delete</button>{/if}
      </div>
      {#if versions.length > 1}
        <label class="row">
          Version
          <select onchange={(event) => (text = versions[event.currentTarget.selectedIndex]?.text ?? text)}>
            {#each versions as { version, time, by, text } (version)}
              <option disabled={text === null}>
                {localTime(Date.parse(time) / 1000)} by {by}{text === null ? ', deleted' : ''}
              </option>
            {/each}
          </select>
        </label>
      {/if}
    </div>
  </div>
</Dialog>
