<!-- Dialog that previews the ingest settings with some recommendations, and applies them. -->
<script lang="ts">
  import type { RecommendationPreview } from '#api';
  import { describeError, post } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { isConflict } from './conflict';
  import { describeSaving } from './recommendations';

  let { metrics, onclose }: { metrics: string[]; onclose: (isApplied: boolean) => void } = $props();

  let dropsInput = $state(false);
  let errorMessage = $state('');

  const request = (confirm?: string) =>
    post<RecommendationPreview>(`api/v1/admin/recommendations/${encodeURIComponent(currentTenant())}`, {
      metric: metrics,
      retain_input: dropsInput ? '0' : undefined,
      confirm,
    });

  let previewing = $derived(request());

  async function apply(preview: string): Promise<void> {
    try {
      await request(preview);
      onclose(true);
    } catch (error) {
      errorMessage = describeError(error);
      if (!isConflict(error)) return;
      errorMessage = `Nothing was applied: ${errorMessage}. Review the new preview.`;
      previewing = request();
    }
  }
</script>

<Dialog title="Preview" isWide onclose={() => onclose(false)}>
  <div class="stack">
    <label><input type="checkbox" bind:checked={dropsInput} /> Drop the input of aggregations at once</label>
    {#await previewing}
      <Loading />
    {:then { data }}
      <p>This removes <b>{describeSaving(data)}</b> from queries.</p>
      {#each data.notes as note (note)}<p>{note}</p>{/each}
      {#each Object.entries( { 'Current ingest settings': data.before, 'New ingest settings': data.after } ) as [title, text] (title)}
        <h3>{title}</h3>
        <ScrollArea label={title}><pre>{text || 'None'}</pre></ScrollArea>
      {/each}
      <Notice kind="warn">
        Saturn does not know dashboards of other tools that nobody has opened recently.
      </Notice>
      {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
      <div class="row"><button class="primary" onclick={() => apply(data.preview)}>Apply</button></div>
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  </div>
</Dialog>
