<!-- Links tab: edits the tenant's templates for links to traces and logs. -->
<script lang="ts">
  import { ApiError, send } from '../api/client';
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

  async function load(): Promise<string> {
    try {
      return await (await send(PATH)).text();
    } catch (error) {
      if (error instanceof ApiError && error.status === 404) return '';
      throw error;
    }
  }
  const save = (body: string) => send(PATH, body.trim() ? { method: 'POST', body } : { method: 'DELETE' });
</script>

<p>
  Link templates lead from exemplars to traces, and from series and alerts to logs. The presets are
  <code>jaeger</code>, <code>tempo</code>, <code>loki</code> and <code>elasticsearch</code>.
</p>
<YamlEditor
  label="Link templates (YAML)"
  placeholder={EXAMPLE}
  {load}
  save={hasScope('rules') ? save : undefined}
  onchange={(value) => (isChanged = value)}
/>
