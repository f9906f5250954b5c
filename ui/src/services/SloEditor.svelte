<!-- Dialog that creates, edits or deletes an SLO. -->
<script lang="ts">
  import { deleteIf, isConflict, readIfExists, type Tagged, writeIf } from '../api/conditional';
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
  let isDeleted = false;

  const read = async (): Promise<Tagged> =>
    slo ? readIfExists(`api/v1/slos/${sloPath(slo)}`) : { text: EXAMPLE };

  async function write(text: string, tag?: string): Promise<void> {
    try {
      await writeIf('api/v1/slos', tag, text);
    } catch (error) {
      if (!slo || !isConflict(error) || (await read()).tag !== tag) throw error;
      throw new Error('An SLO cannot be renamed. Create a new one, and delete this one.', { cause: error });
    }
  }

  async function remove(slo: SloName, tag?: string): Promise<void> {
    await deleteIf(`api/v1/slos/${sloPath(slo)}`, tag);
    isDeleted = true;
  }
</script>

<Dialog title={slo ? `${slo.service} / ${slo.name}` : 'New SLO'} isWide {onclose}>
  <YamlEditor
    label="Definition (Sloth or OpenSLO)"
    {read}
    {write}
    remove={slo && ((tag) => remove(slo, tag))}
    removalQuestion="Delete the SLO {slo?.service}/{slo?.name}? Its alerts will be resolved."
    createsObject={!slo}
    ondone={() => (isDeleted ? navigate('services') : onclose())}
  />
</Dialog>
