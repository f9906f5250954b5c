<!-- Dashboard viewer and editor. Changes are kept in a draft until they are saved. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import Redo from '@lucide/svelte/icons/redo-2';
  import Settings from '@lucide/svelte/icons/settings';
  import Undo from '@lucide/svelte/icons/undo-2';
  import { untrack } from 'svelte';
  import type { DashboardVersion } from '#api';
  import { ApiError } from '../api/client';
  import type { Annotation } from '../charts/overlays';
  import { Action } from '../components/action.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { updateQuery, navigate, route } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime, time } from '../time.svelte';
  import { guardChanges, mayLeave } from '../unsaved';
  import { timeZone } from '../zone.svelte';
  import Conflict from './Conflict.svelte';
  import DashboardMenu from './DashboardMenu.svelte';
  import { loadAnnotations } from './data/annotations';
  import PanelEditor from './editor/PanelEditor.svelte';
  import RowEditor from './editor/RowEditor.svelte';
  import SettingsEditor from './editor/SettingsEditor.svelte';
  import Grid from './Grid.svelte';
  import Links from './Links.svelte';
  import {
    conflictOf,
    fetchDashboard,
    newDashboard,
    saveCopy,
    saveDashboard,
    fetchVersions,
    type StoredDashboard,
  } from './model/api';
  import { Draft } from './model/draft.svelte';
  import { asList, type DashboardJson, type PanelJson } from './model/grafana';
  import { withPanel } from './model/layout';
  import { parametersOfDefaults, resolveVariables, withSelection } from './model/selection';
  import { listsAll, type Variable, type VariableValues } from './model/variables';
  import VariableBar from './VariableBar.svelte';
  import VariableNotices from './VariableNotices.svelte';
  import Versions from './Versions.svelte';
  import ZoomedPanel from './ZoomedPanel.svelte';

  let { uid }: { uid: string } = $props();

  let saved = $state.raw<StoredDashboard>();
  let draft = $state.raw<Draft>();
  /** The version that someone else has saved while the draft was edited. */
  let conflict = $state.raw<DashboardVersion>();
  /** The history of a dashboard that is deleted. */
  let deletedVersions = $state.raw<DashboardVersion[]>();
  let values = $state.raw<VariableValues>();
  let annotations = $state.raw<Annotation[]>([]);
  /** The panel or row in the editor. A new one has no id. */
  let edited = $state.raw<PanelJson>();
  let hasSettingsOpen = $state(false);
  /** The earlier version with which the draft began. */
  let restored = $state.raw<DashboardVersion>();
  const action = new Action();
  const attempt = action.run;

  const dashboard = $derived(draft?.dashboard ?? saved?.dashboard);
  const panels = $derived(asList(dashboard?.panels));
  const isEditing = $derived(draft !== undefined);
  const zoomedId = $derived(isEditing ? null : route.query.get('viewPanel'));

  $effect(() => guardChanges(() => draft?.isChanged ?? false));

  async function fetchUnlessDeleted(): Promise<StoredDashboard | undefined> {
    try {
      return await fetchDashboard(uid);
    } catch (error) {
      const versions = error instanceof ApiError && error.status === 404 ? await fetchVersions(uid) : [];
      if (!versions.length) throw error;
      deletedVersions = versions;
    }
  }

  void attempt(async () => {
    // A new dashboard is stored only when it is saved.
    if (route.query.get('edit') === 'new') return (draft = new Draft(newDashboard('New dashboard')));

    const opened = await fetchUnlessDeleted();
    if (!opened) return;

    const { time, refresh, timezone } = opened.dashboard;
    if (!route.query.has('from') && time?.from)
      updateQuery({ from: time.from, to: time.to === 'now' ? undefined : time.to });
    if (!route.query.has('refresh') && typeof refresh === 'string') updateQuery({ refresh });
    if (!timeZone() && typeof timezone === 'string' && timezone !== 'browser')
      updateQuery({ tz: timezone.replace(/^utc$/, 'UTC') });
    saved = opened;
    if (route.query.has('edit') && hasScope('rules')) draft = new Draft(opened.dashboard);
  });

  const hasDashboard = $derived(dashboard !== undefined);
  const variables = $derived(dashboard?.templating?.list);
  const annotationConfig = $derived(dashboard?.annotations);
  const fromUrl = (name: string) => route.query.getAll(`var-${name}`);
  const variablesKey = $derived(
    JSON.stringify([time.from, time.to, [...route.query].filter(([name]) => name.startsWith('var-'))]),
  );
  /** Counts the refreshes after which the options must be loaded again. */
  let reloads = $state(0);
  let isResolving = false;

  const dependsOnTime = (variable: Variable) =>
    variable.json.type === 'query' &&
    Boolean(
      (listsAll(variable) && !variable.isTruncated) ||
      variable.error ||
      variable.isIncomplete ||
      variable.missing?.length ||
      !variable.selected.length,
    );

  $effect(() => {
    void [variablesKey, reloads];
    if (!hasDashboard) return;

    let isStale = false;
    const list = asList(variables);
    isResolving = true;
    void untrack(() => resolveVariables(list, time.range, fromUrl)).then((result) => {
      if (isStale) return;
      isResolving = false;
      // In a draft, the values of the URL would hide the effect of a change to a variable.
      if (!isEditing) updateQuery(parametersOfDefaults(result, fromUrl));
      // Panels repeat their queries for each new object.
      if (signatureOf(result) !== signatureOf(values)) values = result;
    });
    return () => (isStale = true);
  });
  $effect(() => {
    void time.range;
    untrack(() => {
      if (!isResolving && Object.values(values ?? {}).some(dependsOnTime)) reloads += 1;
    });
  });
  $effect(() => {
    if (!values) return;
    let isStale = false;
    void loadAnnotations({ annotations: annotationConfig }, values, time.range).then(
      (result) => isStale || (annotations = result),
    );
    return () => (isStale = true);
  });

  const signatureOf = (all?: VariableValues) =>
    JSON.stringify(all, (key, value) => (key === 'missing' && !value?.length ? undefined : value));

  function stopEditing(): void {
    draft = undefined;
    conflict = undefined;
    restored = undefined;
    action.error = undefined;
    updateQuery({ edit: undefined });
  }

  function cancel(): void {
    if (!mayLeave()) return;
    stopEditing();
    if (!saved && !deletedVersions) navigate('dashboards');
  }

  function applyPanel(panel: PanelJson): void {
    const { id, gridPos } = edited ?? {};
    edited = undefined;
    draft?.change({
      panels:
        id === undefined
          ? withPanel(panels, panel)
          : panels.map((old) => (old.id === id ? { ...panel, id, gridPos } : old)),
    });
  }

  function applySettings(changes: DashboardJson): void {
    const replaced = asList(variables).filter((json) => changes.templating?.list?.includes(json) === false);
    draft?.change(changes);
    hasSettingsOpen = false;
    updateQuery(Object.fromEntries(replaced.map(({ name }) => [`var-${name}`, undefined])));
  }

  async function save(basedOn = saved?.version ?? 0): Promise<void> {
    if (!draft) return;
    const { dashboard: sent, json } = draft;
    const title = json.title?.trim();
    if (!title) throw new Error('Enter a title for the dashboard.');

    const templating = json.templating && {
      ...json.templating,
      list: withSelection(asList(variables), values),
    };
    try {
      await saveDashboard({ ...json, uid, title, templating }, basedOn);
    } catch (error) {
      conflict = await conflictOf(error, uid, basedOn);
      return;
    }

    saved = await fetchDashboard(uid);
    deletedVersions = conflict = restored = undefined;
    updateQuery({ edit: undefined });
    // The user may have gone on editing in the meantime.
    draft?.markSaved(sent);
    if (!draft?.isChanged && !edited && !hasSettingsOpen) stopEditing();
  }

  async function duplicate(): Promise<void> {
    const copy = await saveCopy(draft?.json ?? dashboard ?? {});
    stopEditing();
    navigate(`dashboards/${copy.uid}`);
  }

  const restore = (earlier: DashboardVersion) =>
    attempt(async () => {
      draft = new Draft((await fetchDashboard(uid, earlier.version)).dashboard, true);
      restored = earlier;
    });

  function handleKeydown(event: KeyboardEvent): void {
    // Text fields have their own history.
    const isInField = (event.target as Element).closest('input, textarea, dialog');
    const key = event.key?.toLowerCase();
    if (!draft || isInField || !(event.ctrlKey || event.metaKey) || !['z', 'y'].includes(key)) return;

    event.preventDefault();
    if (key === 'y' || event.shiftKey) draft.redo();
    else draft.undo();
  }
</script>

<svelte:window onkeydown={handleKeydown} />

<div class="stack">
  <div class="row spread">
    {#if isEditing}
      <h1>
        <span class="hidden">Edit dashboard</span><input
          aria-label="Title"
          value={dashboard?.title}
          oninput={(event) => draft?.change({ title: event.currentTarget.value }, 'title')}
        />
      </h1>
    {:else}<h1 title={dashboard?.description}>
        {dashboard ? dashboard.title?.trim() || uid : deletedVersions ? 'Deleted dashboard' : ''}
      </h1>{/if}
    <div class="row">
      {#if !deletedVersions || draft}<TimePicker />{/if}
      {#if draft}
        <button
          class="icon"
          aria-label="Undo"
          title="Undo (Ctrl Z)"
          disabled={!draft.canUndo}
          onclick={() => draft?.undo()}
        >
          <Undo size={16} />
        </button>
        <button
          class="icon"
          aria-label="Redo"
          title="Redo (Ctrl Shift Z)"
          disabled={!draft.canRedo}
          onclick={() => draft?.redo()}
        >
          <Redo size={16} />
        </button>
        <button onclick={() => (edited = { type: 'timeseries', targets: [{ refId: 'A', expr: '' }] })}>
          <Plus size={16} /> Add panel
        </button>
        <button onclick={() => (edited = { type: 'row', panels: [] })}><Plus size={16} /> Add row</button>
        <button onclick={() => (hasSettingsOpen = true)}>
          <Settings size={15} /> Settings and variables
        </button>
        <button class="primary" aria-disabled={action.isRunning} onclick={() => attempt(save)}>Save</button>
        <button onclick={cancel}>Cancel</button>
      {:else if saved}
        {const stored = $derived(saved.dashboard)}
        {#if hasScope('rules')}<button onclick={() => (draft = new Draft(stored))}>
            <Pencil size={15} /> Edit
          </button>{/if}
        <DashboardMenu {uid} {saved} {attempt} onduplicate={() => attempt(duplicate)} onrestore={restore} />
      {/if}
    </div>
  </div>
  {#if action.error}<Notice kind="bad">{action.error.message}</Notice>{/if}
  {#if restored}
    <Notice kind="warn">
      This is the old version that {restored.by} saved at {localTime(Date.parse(restored.time) / 1000)}.
      {hasScope('rules') ? 'Save makes it the current one.' : ''}
    </Notice>
  {/if}
  {#if conflict}
    {const { version, time, by, isDeleted } = $derived(conflict)}
    <Conflict oncopy={() => attempt(duplicate)} onoverwrite={() => attempt(() => save(version))}>
      Your changes are not saved yet, because {by}
      {isDeleted ? 'deleted the dashboard' : 'saved another version'} at {localTime(Date.parse(time) / 1000)}.
    </Conflict>
  {/if}
  {#if isEditing}<p class="quiet">
      Drag a panel by its handle, or move it with the arrow keys. Hold Shift to resize it.
    </p>{/if}
  {#if deletedVersions && !draft}
    <Notice>This dashboard was deleted. To restore it, open a version and click Save.</Notice>
    <div class="row"><Versions versions={deletedVersions} onopen={restore} /></div>
  {:else if values}
    <div class="row spread">
      <VariableBar {values} />
      <Links links={asList(dashboard?.links)} {values} />
    </div>
    <VariableNotices {values} {panels} />
    {#if !panels.length && !isEditing}<Notice>This dashboard has no panels yet.</Notice>{/if}
    {#if zoomedId !== null}<ZoomedPanel id={zoomedId} {panels} {values} {annotations} />{:else}
      <Grid
        {panels}
        {values}
        {annotations}
        {isEditing}
        onchange={(panels) => draft?.change({ panels })}
        onedit={(panel) => (edited = panel)}
      />{/if}
  {:else if !action.error}<Loading />{/if}
</div>

{#if edited && values}
  {const Editor = $derived(edited.type === 'row' ? RowEditor : PanelEditor)}
  <Editor panel={edited} {values} onsave={applyPanel} onclose={() => (edited = undefined)} />
{/if}
{#if hasSettingsOpen && draft}
  <SettingsEditor
    dashboard={draft.dashboard}
    onsave={applySettings}
    onclose={() => (hasSettingsOpen = false)}
  />
{/if}
