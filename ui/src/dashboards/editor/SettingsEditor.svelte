<!-- Dialog that edits a dashboard's description, folder, tags, default time range and variables. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import Dialog from '../../components/Dialog.svelte';
  import Form from '../../components/Form.svelte';
  import Notice from '../../components/Notice.svelte';
  import { route } from '../../router.svelte';
  import { time } from '../../time.svelte';
  import { listDashboards } from '../model/api';
  import { asList, type DashboardJson, type VariableJson } from '../model/grafana';
  import VariableEditor from './VariableEditor.svelte';

  let {
    dashboard,
    onsave,
    onclose,
  }: { dashboard: DashboardJson; onsave: (changes: DashboardJson) => void; onclose: () => void } = $props();

  let changes = $state.raw<DashboardJson>({});

  const folders = listDashboards().then(
    (all) => new Set(all.flatMap(({ folder }) => folder || [])),
    () => [],
  );
  const draft = $derived({ ...dashboard, ...changes });
  const variables = $derived(asList(draft.templating?.list));
  const repeated = $derived(
    variables.find(({ name }, index) => name && variables.findIndex((other) => other.name === name) < index),
  );

  const change = (more: DashboardJson) => (changes = { ...changes, ...more });
  const setVariables = (list: VariableJson[]) => change({ templating: { list } });
  const parseTags = (text: string) => [...new Set(text.split(',').map((tag) => tag.trim()))].filter(Boolean);
</script>

<Dialog title="Dashboard settings" isWide isChanged={Object.keys(changes).length > 0} {onclose}>
  <Form action="Done" onsubmit={() => onsave(changes)} canSubmit={!repeated}>
    <label class="field">
      Description <input
        value={draft.description ?? ''}
        onchange={(event) => change({ description: event.currentTarget.value })}
      />
    </label>
    <div class="row">
      <label class="field">
        Folder <input
          list="folders"
          value={draft.folder ?? ''}
          onchange={(event) => change({ folder: event.currentTarget.value.trim() })}
        />
      </label>
      <datalist id="folders">
        {#await folders then names}{#each names as name (name)}<option value={name}></option>{/each}{/await}
      </datalist>
      <label class="field">
        Tags, separated by commas <input
          value={asList(draft.tags).join(', ')}
          onchange={(event) => change({ tags: parseTags(event.currentTarget.value) })}
        />
      </label>
    </div>
    <div class="row">
      <span>Opens with the time range {draft.time?.from ?? 'now-1h'} to {draft.time?.to ?? 'now'}.</span>
      <button
        type="button"
        class="small"
        onclick={() =>
          change({ time: { from: time.from, to: time.to }, refresh: route.query.get('refresh') ?? '' })}
      >
        Use the current range
      </button>
    </div>
    {#each variables as variable, index (index)}
      <VariableEditor
        {variable}
        earlier={variables.slice(0, index)}
        onchange={(changed) => setVariables(variables.with(index, changed))}
        onremove={() => setVariables(variables.toSpliced(index, 1))}
      />
    {/each}
    <div>
      <button
        type="button"
        onclick={() =>
          setVariables([...variables, { name: '', type: 'query', query: '', refresh: 2, sort: 1 }])}
      >
        <Plus size={16} /> Add variable
      </button>
    </div>
    {#if repeated}<Notice kind="bad">Two variables are named {repeated.name}.</Notice>{/if}
  </Form>
</Dialog>
