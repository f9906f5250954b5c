<!-- Links tab: edits the tenant's templates for links to traces and logs. -->
<script lang="ts">
  import { deleteIf, isConflict, readIfExists, type Tagged, writeIf } from '../alerts/conditional';
  import YamlEditor from '../components/YamlEditor.svelte';
  import { hasScope } from '../session.svelte';
  import { guardChanges } from '../unsaved';

  const PATH = 'api/v1/link_templates';
  const EXAMPLE = `links:
  - {preset: jaeger, url: 'https://jaeger.example.com'}
  - {preset: loki, url: 'https://grafana.example.com', datasource: loki-uid}
  - {name: Runbook, url: 'https://wiki.example.com/search?q=\${alertname}'}`;

  let isChanged = $state(false);
  $effect(() => guardChanges(() => isChanged));

  /** The entity tag of the templates that the text in the editor is based on. */
  let basedOn: string | undefined;
  /** The templates that someone else has saved since. */
  let conflict = $state.raw<Tagged>();
  let overwrites = $state(false);

  async function load(): Promise<string> {
    const { text, tag } = await readIfExists(PATH);
    basedOn = tag;
    return text;
  }

  async function save(body: string): Promise<void> {
    const tag = conflict && overwrites ? conflict.tag : basedOn;
    overwrites = false;

    try {
      if (body.trim()) basedOn = (await writeIf(PATH, tag, body)).headers.get('ETag') ?? undefined;
      else {
        // Without a tag, the deletion would remove templates that someone else has created.
        if (tag) await deleteIf(PATH, tag);
        basedOn = undefined;
      }
      conflict = undefined;
    } catch (error) {
      if (isConflict(error)) conflict = await readIfExists(PATH);
      throw error;
    }
  }
</script>

<p>
  Link templates lead from exemplars to traces, and from series and alerts to logs. The presets are
  <code>jaeger</code>, <code>tempo</code>, <code>loki</code> and <code>elasticsearch</code>.
</p>
{#if conflict}
  <div class="stack conflict">
    <label class="field">
      Saved by someone else. Copy what you want to keep into your version below.
      <textarea class="mono" rows="6" readonly value={conflict.text} placeholder="No templates"></textarea>
    </label>
    <label class="row">
      <input type="checkbox" bind:checked={overwrites} /> Overwrite this version when saving
    </label>
  </div>
{/if}
<YamlEditor
  label="Link templates (YAML)"
  placeholder={EXAMPLE}
  {load}
  save={hasScope('rules') ? save : undefined}
  onchange={(value) => (isChanged = value)}
/>

<style>
  .conflict {
    margin-bottom: 12px;
  }
</style>
