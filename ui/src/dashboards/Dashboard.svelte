<!-- Dashboard viewer and editor. Changes are kept in a draft until they are saved. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import Settings from '@lucide/svelte/icons/settings';
  import { untrack } from 'svelte';
  import { describeError } from '../api/client';
  import type { Annotation } from '../charts/overlays';
  import { download } from '../explore/share';
  import Loading from '../components/Loading.svelte';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { updateQuery, navigate, route } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime, time } from '../time.svelte';
  import { guardChanges, mayLeave } from '../unsaved';
  import { timeZone } from '../zone.svelte';
  import { loadAnnotations } from './data/annotations';
  import PanelEditor from './editor/PanelEditor.svelte';
  import RowEditor from './editor/RowEditor.svelte';
  import SettingsEditor from './editor/SettingsEditor.svelte';
  import Grid from './Grid.svelte';
  import Links from './Links.svelte';
  import {
    fetchDashboard,
    fetchOriginal,
    deleteDashboard,
    saveDashboard,
    type DashboardVersion,
    fetchVersions,
    type StoredDashboard,
  } from './model/api';
  import { asList, type DashboardJson, type PanelJson } from './model/grafana';
  import { expandRows, nestCollapsedRows, withPanel } from './model/layout';
  import { resolveVariables, type VariableValues } from './model/variables';
  import VariableBar from './VariableBar.svelte';

  let { uid }: { uid: string } = $props();

  let saved = $state.raw<StoredDashboard>();
  let draft = $state.raw<DashboardJson>();
  let isChanged = $state(false);
  let values = $state.raw<VariableValues>();
  let annotations = $state.raw<Annotation[]>([]);
  let history = $state.raw<DashboardVersion[]>([]);
  /** The panel or row in the editor. A new one has no id. */
  let edited = $state.raw<PanelJson>();
  let hasSettingsOpen = $state(false);
  let errorMessage = $state('');

  const dashboard = $derived(draft ?? saved?.dashboard);
  const panels = $derived(asList(dashboard?.panels));
  const isEditing = $derived(draft !== undefined);
  const isStored = $derived((saved?.version ?? 0) > 0);

  $effect(() => guardChanges(() => isChanged));

  async function attempt(action: () => Promise<unknown>): Promise<void> {
    try {
      await action();
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  void attempt(async () => {
    const opened = await fetchDashboard(uid);
    const { time, refresh, timezone } = opened.dashboard;
    if (!route.query.has('from') && time?.from)
      updateQuery({ from: time.from, to: time.to === 'now' ? undefined : time.to });
    if (!route.query.has('refresh') && typeof refresh === 'string') updateQuery({ refresh });
    if (!timeZone() && typeof timezone === 'string' && timezone !== 'browser')
      updateQuery({ tz: timezone.replace(/^utc$/, 'UTC') });
    saved = opened;
    if (route.query.has('edit') && hasScope('rules')) startEditing(opened.dashboard);
  });

  const hasDashboard = $derived(dashboard !== undefined);
  const variables = $derived(dashboard?.templating?.list);
  const annotationConfig = $derived(dashboard?.annotations);
  // Variables are resolved again when their selection or the time range changes, not on every refresh.
  const variablesKey = $derived(
    `${time.from} ${time.to} ${route.query.toString().replace(/(^|&)(from|to|refresh|edit|tz)=[^&]*/g, '')}`,
  );
  $effect(() => {
    void variablesKey;
    if (!hasDashboard) return;
    let isStale = false;
    const list = asList(variables);
    void untrack(() => resolveVariables(list, time.range, (name) => route.query.getAll(`var-${name}`))).then(
      (result) => isStale || (values = result),
    );
    return () => (isStale = true);
  });
  $effect(() => {
    if (!values) return;
    let isStale = false;
    void loadAnnotations({ annotations: annotationConfig }, values, time.range).then(
      (result) => isStale || (annotations = result),
    );
    return () => (isStale = true);
  });

  function startEditing(from: DashboardJson): void {
    draft = { ...from, panels: expandRows(asList(from.panels)) };
  }

  function stopEditing(): void {
    [draft, isChanged] = [undefined, false];
    updateQuery({ edit: undefined });
  }

  function change(changes: DashboardJson): void {
    [draft, isChanged] = [{ ...draft, ...changes }, true];
  }

  function applyPanel(panel: PanelJson): void {
    const { id, gridPos } = edited ?? {};
    edited = undefined;
    change({
      panels:
        id === undefined
          ? withPanel(panels, panel)
          : panels.map((old) => (old.id === id ? { ...panel, id, gridPos } : old)),
    });
  }

  async function save(): Promise<void> {
    await saveDashboard({ ...draft, panels: nestCollapsedRows(panels), uid }, saved?.version || undefined);
    saved = await fetchDashboard(uid);
    stopEditing();
  }

  async function restore(version: number): Promise<void> {
    startEditing((await fetchDashboard(uid, version)).dashboard);
    isChanged = true;
  }

  async function confirmDelete(): Promise<void> {
    if (!confirm(`Delete the dashboard ${dashboard?.title}? Its version history is kept.`)) return;
    await deleteDashboard(uid);
    navigate('dashboards');
  }

  const exportJson = async () => download(`${uid}.json`, JSON.stringify(await fetchOriginal(uid), null, 2));
</script>

<div class="stack">
  <div class="row spread">
    {#if isEditing}
      <h1>
        <span class="hidden">Edit dashboard</span><input
          aria-label="Title"
          value={dashboard?.title}
          oninput={(event) => change({ title: event.currentTarget.value })}
        />
      </h1>
    {:else}<h1 title={dashboard?.description}>{dashboard?.title ?? ''}</h1>{/if}
    <div class="row">
      <TimePicker />
      {#if isEditing}
        <button onclick={() => (edited = { type: 'timeseries', targets: [{ refId: 'A', expr: '' }] })}>
          <Plus size={16} /> Add panel
        </button>
        <button onclick={() => (edited = { type: 'row', panels: [] })}><Plus size={16} /> Add row</button>
        <button onclick={() => (hasSettingsOpen = true)}>
          <Settings size={15} /> Settings and variables
        </button>
        <button class="primary" onclick={() => attempt(save)}>Save</button>
        <button onclick={() => mayLeave() && stopEditing()}>Cancel</button>
      {:else if dashboard}
        {#if hasScope('rules')}<button onclick={() => startEditing(dashboard)}>
            <Pencil size={15} /> Edit
          </button>{/if}
        <Menu label="More dashboard actions" side="right">
          {#snippet button()}More <ChevronDown size={14} />{/snippet}
          {#snippet children(close)}
            <button class="item" onclick={() => (void attempt(exportJson), close())}>
              Export as Grafana JSON
            </button>
            {#if isStored}
              <button class="item" onclick={() => attempt(async () => (history = await fetchVersions(uid)))}>
                Versions …
              </button>
              {#each history as { version, time, by, isDeleted } (version)}
                <button
                  class="item"
                  disabled={isDeleted || version === saved?.version}
                  onclick={() => (void attempt(() => restore(version)), close())}
                >
                  {localTime(Date.parse(time) / 1000)} by {by}
                </button>
              {/each}
              {#if hasScope('rules')}<button class="item" onclick={() => attempt(confirmDelete)}>
                  Delete …
                </button>{/if}
            {/if}
          {/snippet}
        </Menu>
      {/if}
    </div>
  </div>
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
  {#if isEditing}<p class="quiet">
      Drag a panel by its handle, or move it with the arrow keys. Hold Shift to resize it.
    </p>{/if}
  {#if values}
    <div class="row spread">
      <VariableBar {values} />
      <Links links={asList(dashboard?.links)} {values} />
    </div>
    {#if !panels.length && !isEditing}<Notice>This dashboard has no panels yet.</Notice>{/if}
    <Grid
      {panels}
      {values}
      {annotations}
      {isEditing}
      onchange={(panels) => change({ panels })}
      onedit={(panel) => (edited = panel)}
    />
  {:else if !errorMessage}<Loading />{/if}
</div>

{#if edited && values}
  {const Editor = $derived(edited.type === 'row' ? RowEditor : PanelEditor)}
  <Editor panel={edited} {values} onsave={applyPanel} onclose={() => (edited = undefined)} />
{/if}
{#if hasSettingsOpen && draft}
  <SettingsEditor
    dashboard={draft}
    onsave={(changes) => (change(changes), (hasSettingsOpen = false))}
    onclose={() => (hasSettingsOpen = false)}
  />
{/if}
