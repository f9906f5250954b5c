<!-- Cost tab: the aggregation rules in effect, and recommendations that save series. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import type { AggregationRules, RecommendationsReport } from '#api';
  import { describeError, get } from '../api/client';
  import { Action } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import YamlEditor from '../components/YamlEditor.svelte';
  import { session } from '../session.svelte';
  import { formatDuration } from '../time.svelte';
  import { type IngestChange, readIngest, writeIngest } from './ingest';
  import Recommendations from './Recommendations.svelte';

  const load = () => ({
    report: get<RecommendationsReport>('api/v1/cardinality/recommendations'),
    rules: get<AggregationRules>('api/v1/aggregation_rules'),
  });
  let requests = $state.raw(load());
  let isEditing = $state(false);
  let applied = $state.raw<IngestChange>();
  const undoing = new Action();

  function reload(change?: IngestChange): void {
    isEditing = false;
    applied = change;
    requests = load();
  }

  const undo = ({ before, after }: IngestChange) =>
    undoing.run(async () => (await writeIngest(before, after)) && reload());
</script>

{#if applied}
  <Notice kind="good">
    The recommendations are applied. Undo restores the ingest settings, but not the samples that were dropped
    meanwhile.
    <button class="small" onclick={() => undo(applied!)}>Undo</button>
  </Notice>
{/if}
{#if undoing.error}<Notice kind="bad">{undoing.error.message}</Notice>{/if}
<div class="row spread">
  <h2>Aggregation rules</h2>
  {#if session.caller?.operates}
    <button onclick={() => (isEditing = true)}><Pencil size={14} /> Edit ingest settings</button>
  {/if}
</div>
{#await requests.rules}
  <Loading />
{:then { data }}
  {#if data.rules.length}
    <ScrollArea label="Aggregation rules" isCard>
      <table>
        <thead>
          <tr><th>Match</th><th>Grouping</th><th>Outputs</th><th>Interval</th><th>Input</th></tr>
        </thead>
        <tbody>
          {#each data.rules as { match, grouping, labels, outputs, intervalSeconds, keepsInput, retainInputSeconds }, index (index)}
            <tr>
              <td class="mono">{match}</td>
              <td class="mono">{grouping} ({labels.join(', ')})</td>
              <td class="mono">{outputs.join(', ')}</td>
              <td>{formatDuration(intervalSeconds)}</td>
              <td>
                {#if keepsInput}<span class="tag">stored</span>
                {:else if retainInputSeconds}<span class="tag">
                    retained for {formatDuration(retainInputSeconds)}
                  </span>
                {:else}<span class="tag warn">dropped</span>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </ScrollArea>
  {:else}<p class="quiet">This tenant has no aggregation rules.</p>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<h2>Recommendations</h2>
{#await requests.report}
  <Loading />
{:then { data }}
  {#if data.recommendations.length}
    <Recommendations report={data} onapplied={reload} />
  {:else}<Notice kind="good">No more series can be saved without changing query results.</Notice>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

{#if isEditing}
  <Dialog title="Ingest settings" isWide onclose={() => (isEditing = false)}>
    <YamlEditor
      label="Relabeling and aggregation rules (YAML)"
      read={readIngest}
      write={writeIngest}
      ondone={() => reload()}
    />
  </Dialog>
{/if}
