<!-- Links tab: edits the tenant's templates for links to traces and logs. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { deleteIf, readIfExists, writeIf } from '../api/conditional';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import YamlEditor from '../components/YamlEditor.svelte';
  import { hasScope } from '../session.svelte';

  const PATH = 'api/v1/link_templates';
  const EXAMPLE = `links:
  - {preset: jaeger, url: 'https://jaeger.example.com'}
  - {preset: loki, url: 'https://grafana.example.com', datasource: loki-uid}
  - {name: Runbook, url: 'https://wiki.example.com/search?q=\${alertname}'}`;

  const read = () => readIfExists(PATH);

  async function write(text: string, tag?: string): Promise<void> {
    if (text.trim()) await writeIf(PATH, tag, text);
    // Without a tag, the deletion would remove templates that someone else has created.
    else if (tag) await deleteIf(PATH, tag);
  }
</script>

<p>
  Link templates lead from exemplars to traces, and from series and alerts to logs. The presets are
  <code>jaeger</code>, <code>tempo</code>, <code>loki</code> and <code>elasticsearch</code>.
</p>
{#if hasScope('rules')}
  <YamlEditor label="Link templates (YAML)" placeholder={EXAMPLE} {read} {write} />
{:else}
  {#await read() then { text }}
    <ScrollArea label="Link templates"><pre>{text || 'There are no link templates.'}</pre></ScrollArea>
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
{/if}
