<!-- Dialog that creates, edits or deletes an SLO. -->
<script lang="ts">
  import { send } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import YamlEditor from '../components/YamlEditor.svelte';
  import { navigate } from '../router.svelte';
  import { type SloName, sloPath } from './slos';

  let { slo, onclose }: { slo?: SloName; onclose: () => void } = $props();

  const EXAMPLE = `version: prometheus/v1
service: api
slos:
  - name: availability
    objective: 99.9
    sli:
      events:
        error_query: sum(rate(http_requests_total{job="api", code=~"5.."}[{{.window}}]))
        total_query: sum(rate(http_requests_total{job="api"}[{{.window}}]))
    alerting:
      page_alert: {labels: {severity: page}}
      ticket_alert: {labels: {severity: ticket}}
`;
  let isChanged = $state(false);

  const load = async () => (slo ? (await send(`api/v1/slos/${sloPath(slo)}`)).text() : EXAMPLE);

  async function remove(slo: SloName): Promise<void> {
    if (!confirm(`Delete the SLO ${slo.service}/${slo.name}? Its alerts will be resolved.`)) return;
    await send(`api/v1/slos/${sloPath(slo)}`, { method: 'DELETE' });
    isChanged = false;
    navigate('services');
  }
</script>

<Dialog title={slo ? `${slo.service} / ${slo.name}` : 'New SLO'} isWide {isChanged} {onclose}>
  <YamlEditor
    label="Definition (Sloth or OpenSLO)"
    {load}
    save={(body) => send('api/v1/slos', { method: 'POST', body })}
    onchange={(value) => (isChanged = value)}
    onsaved={onclose}
  >
    {#snippet actions(run)}
      {#if slo}<button class="danger" onclick={() => run(() => remove(slo))}>Delete</button>{/if}
    {/snippet}
  </YamlEditor>
</Dialog>
