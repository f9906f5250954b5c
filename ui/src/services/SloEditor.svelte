<!-- Dialog that creates, edits or deletes an SLO. -->
<script lang="ts">
  import {
    deleteIf,
    isConflict,
    readIfExists,
    readTagged,
    type Tagged,
    writeIf,
  } from '../alerts/conditional';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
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
  let tag: string | undefined;
  /** The version that someone else has stored. The next save replaces it. */
  let conflicting = $state.raw<Tagged>();

  async function load(): Promise<string> {
    if (!slo) return EXAMPLE;
    const loaded = await readTagged(`api/v1/slos/${sloPath(slo)}`);
    tag = loaded.tag;
    return loaded.text;
  }

  async function save(text: string): Promise<void> {
    try {
      await writeIf('api/v1/slos', tag, text);
    } catch (error) {
      if (isConflict(error) && slo) {
        const stored = await readIfExists(`api/v1/slos/${sloPath(slo)}`);
        if (stored.tag === tag)
          throw new Error('An SLO cannot be renamed. Create a new one, and delete this one.');
        conflicting = stored;
        tag = stored.tag;
      }
      throw error;
    }
  }

  async function remove(slo: SloName): Promise<void> {
    if (!confirm(`Delete the SLO ${slo.service}/${slo.name}? Its alerts will be resolved.`)) return;
    await deleteIf(`api/v1/slos/${sloPath(slo)}`, tag);
    isChanged = false;
    navigate('services');
  }
</script>

<Dialog title={slo ? `${slo.service} / ${slo.name}` : 'New SLO'} isWide {isChanged} {onclose}>
  <YamlEditor
    label="Definition (Sloth or OpenSLO)"
    {load}
    {save}
    onchange={(value) => (isChanged = value)}
    onsaved={onclose}
  >
    {#snippet actions(run)}
      {#if slo}<button class="danger" onclick={() => run(() => remove(slo))}>Delete</button>{/if}
    {/snippet}
  </YamlEditor>
  {#if conflicting}
    <div class="stack conflict">
      <Notice kind="warn">Your draft is kept. Saving again replaces the stored version.</Notice>
      {#if conflicting.text}<ScrollArea label="Stored version" isCard>
          <pre>{conflicting.text}</pre>
        </ScrollArea>{/if}
    </div>
  {/if}
</Dialog>

<style>
  .conflict {
    margin-top: 12px;
  }
  pre {
    padding: 8px 10px;
  }
</style>
