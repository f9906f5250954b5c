<!-- Dialog that edits the tenant's ingest settings, without overwriting a change that the user has not seen. -->
<script lang="ts">
  import { get } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import YamlEditor from '../components/YamlEditor.svelte';
  import { currentTenant } from '../session.svelte';
  import { isConflict } from './conflict';
  import { postWithConsent } from './expiry';

  let { onclose, onsaved }: { onclose: () => void; onsaved: () => void } = $props();

  const path = `api/v1/admin/ingest/${encodeURIComponent(currentTenant())}`;
  /** The stored text that the user has seen. */
  let stored = $state('');
  let hasConflict = $state(false);
  let isChanged = $state(false);

  async function load(): Promise<string> {
    stored = (await get<string>(path)).data;
    return stored;
  }

  async function save(text: string): Promise<void> {
    try {
      const change = { ...(text ? { text } : { reset: 'true' }), expect_text: stored };
      if ((await postWithConsent<string>(path, change)) === undefined) throw new Error('Nothing was saved.');
    } catch (error) {
      if (!isConflict(error)) throw error;
      await load();
      hasConflict = true;
      throw new Error(
        'Nothing was saved: someone else has changed the settings. Copy what you need from their version below, and save again to replace it.',
        { cause: error },
      );
    }
  }
</script>

<Dialog title="Ingest settings" isWide {isChanged} {onclose}>
  <div class="stack">
    <YamlEditor
      label="Relabeling and aggregation rules (YAML)"
      {load}
      {save}
      onchange={(value) => (isChanged = value)}
      {onsaved}
    />
    {#if hasConflict}
      <h3>Stored settings</h3>
      <ScrollArea label="Stored settings"><pre>{stored || 'None'}</pre></ScrollArea>
    {/if}
  </div>
</Dialog>
