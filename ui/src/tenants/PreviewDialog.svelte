<!-- Dialog that previews the ingest settings with some recommendations, and applies them. -->
<script lang="ts">
  import type { RecommendationPreview } from '#api';
  import { describeError, post } from '../api/client';
  import { isConflict } from '../api/conditional';
  import Dialog from '../components/Dialog.svelte';
  import Form from '../components/Form.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { type IngestChange, readIngest } from './ingest';
  import { describeSaving } from './recommendations';

  let { metrics, onclose }: { metrics: string[]; onclose: (applied?: IngestChange) => void } = $props();

  let dropsInput = $state(false);
  let applied: IngestChange | undefined;

  const request = (confirm?: string) =>
    post<RecommendationPreview>(`api/v1/admin/recommendations/${encodeURIComponent(currentTenant())}`, {
      metric: metrics,
      retain_input: dropsInput ? '0' : undefined,
      confirm,
    });

  let previewing = $derived(request());
  let shownPreview = $state.raw<unknown>();
  /** Only a preview that the user has seen can be applied. */
  const isShown = $derived(shownPreview === previewing);
  $effect(() => {
    const asked = previewing;
    asked.then(
      () => {
        if (asked === previewing) shownPreview = asked;
      },
      () => {},
    );
  });

  async function apply(): Promise<void> {
    const [{ data }, { text: before }] = await Promise.all([previewing, readIngest()]);
    try {
      const { isApplied, after } = (await request(data.preview)).data;
      applied = isApplied ? { before, after } : undefined;
    } catch (error) {
      if (!isConflict(error)) throw error;
      previewing = request();
      throw new Error(`Nothing was applied: ${describeError(error)}. Review the new preview.`, {
        cause: error,
      });
    }
  }
</script>

<Dialog title="Preview" isWide onclose={() => onclose(applied)}>
  <Form
    action="Apply"
    onsubmit={apply}
    onsaved={() => onclose(applied)}
    canSubmit={isShown}
    isChanged={false}
  >
    <label><input type="checkbox" bind:checked={dropsInput} /> Drop the input of aggregations at once</label>
    {#await previewing}
      <Loading />
    {:then { data }}
      <p><b>{describeSaving(data, dropsInput)}</b></p>
      {#each data.notes as note (note)}<p>{note}</p>{/each}
      {#each Object.entries( { 'Current ingest settings': data.before, 'New ingest settings': data.after } ) as [title, text] (title)}
        <h3>{title}</h3>
        <ScrollArea label={title}><pre>{text || 'None'}</pre></ScrollArea>
      {/each}
      <Notice kind="warn">
        Saturn does not know dashboards of other tools that nobody has opened recently.
      </Notice>
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  </Form>
</Dialog>
