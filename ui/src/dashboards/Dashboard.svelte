<!-- Dashboard viewer and editor. Changes are kept in a draft until they are saved. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import ChevronRight from '@lucide/svelte/icons/chevron-right';
  import Grip from '@lucide/svelte/icons/grip';
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import { describeError } from '../api/client';
  import type { Annotation } from '../charts/options';
  import { download } from '../explore/share';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { updateQuery, navigate, link, route } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime, time } from '../time.svelte';
  import { loadAnnotations } from './data/annotations';
  import {
    fetchDashboard,
    deleteDashboard,
    saveDashboard,
    type DashboardVersion,
    fetchVersions,
  } from './model/api';
  import { asList, type DashboardJson, type PanelJson, type GridPos } from './model/grafana';
  import { arrange, type LayoutItem, layout, gridPosOf } from './model/layout';
  import { migratePanel } from './model/legacy';
  import Panel from './Panel.svelte';
  import PanelEditor from './PanelEditor.svelte';
  import { interpolate, resolveVariables, type VariableValues } from './model/variables';
  import VariableBar from './VariableBar.svelte';

  let { uid }: { uid: string } = $props();

  /** Height of a grid cell including the gap below it, in pixels. */
  const CELL_HEIGHT = 38;
  const KEY_OFFSETS: Record<string, [number, number]> = {
    ArrowLeft: [-1, 0],
    ArrowRight: [1, 0],
    ArrowUp: [0, -1],
    ArrowDown: [0, 1],
  };

  let saved = $state.raw<{ dashboard: DashboardJson; version: number }>();
  let draft = $state.raw<DashboardJson>();
  let values = $state.raw<VariableValues>();
  let annotations = $state.raw<Annotation[]>([]);
  let history = $state.raw<DashboardVersion[]>([]);
  let toggled = $state(new Set<string>());
  let edited = $state.raw<{ index: number; panel: PanelJson }>();
  let errorMessage = $state('');
  let grid = $state<HTMLDivElement>();

  const dashboard = $derived(draft ?? saved?.dashboard);
  const panels = $derived(asList(dashboard?.panels).map(migratePanel));
  const items = $derived(values ? layout(panels, values, toggled) : []);
  const isEditing = $derived(draft !== undefined);

  async function load(version?: number): Promise<void> {
    try {
      const opened = await fetchDashboard(uid, version);
      const { time, refresh } = opened.dashboard;
      if (!route.query.has('from') && time?.from)
        updateQuery({ from: time.from, to: time.to === 'now' ? undefined : time.to });
      if (!route.query.has('refresh') && typeof refresh === 'string') updateQuery({ refresh });
      if (version === undefined) saved = opened;
      else draft = opened.dashboard;
      if (route.query.has('edit') && hasScope('rules')) draft = opened.dashboard;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  void load();

  const hasDashboard = $derived(dashboard !== undefined);
  const variables = $derived(dashboard?.templating?.list);
  const annotationConfig = $derived(dashboard?.annotations);
  // Variables are resolved again when their selection or the time range changes, not on every refresh.
  const variablesKey = $derived(
    `${time.from} ${time.to} ${route.query.toString().replace(/(^|&)(from|to|refresh|edit)=[^&]*/g, '')}`,
  );
  $effect(() => {
    void variablesKey;
    if (!hasDashboard) return;
    let isStale = false;
    resolveVariables(asList(variables), time.range, (name) => route.query.getAll(`var-${name}`)).then(
      (result) => isStale || (values = result),
      (error) => isStale || ([errorMessage, values] = [describeError(error), {}]),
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

  function update(panels: PanelJson[]): void {
    draft = { ...dashboard, panels };
  }
  function move(item: LayoutItem, target: GridPos): void {
    const all = asList(dashboard?.panels);
    const index = panels.indexOf(item.panel);
    const positions = arrange(all.map(gridPosOf), index, target);
    // Unmoved panels keep their identity, so that they do not repeat their queries.
    const isSame = (a?: GridPos, b?: GridPos) =>
      a?.x === b?.x && a?.y === b?.y && a?.w === b?.w && a?.h === b?.h;
    update(
      all.map((panel, other) =>
        isSame(panel.gridPos, positions[other]) ? panel : { ...panel, gridPos: positions[other] },
      ),
    );
  }

  /** Arrow keys move a panel. With Shift, they resize it. */
  function handleKeydown(event: KeyboardEvent, item: LayoutItem): void {
    const [x, y] = KEY_OFFSETS[event.key] ?? [];
    if (x === undefined || y === undefined) return;
    event.preventDefault();
    const current = gridPosOf(item.panel);
    move(
      item,
      event.shiftKey
        ? { ...current, w: current.w + x, h: current.h + y }
        : { ...current, x: current.x + x, y: current.y + y },
    );
  }
  /** Dragging moves a panel. Dragging its corner resizes it. */
  function drag(event: PointerEvent, item: LayoutItem, isCorner: boolean): void {
    event.preventDefault();
    const [start, cellWidth] = [gridPosOf(item.panel), (grid?.clientWidth ?? 1) / 24];
    const [x, y] = [event.clientX, event.clientY];
    const end = (event: PointerEvent) => {
      removeEventListener('pointerup', end);
      const [right, down] = [
        Math.round((event.clientX - x) / cellWidth),
        Math.round((event.clientY - y) / CELL_HEIGHT),
      ];
      move(
        item,
        isCorner
          ? { ...start, w: start.w + right, h: start.h + down }
          : { ...start, x: start.x + right, y: start.y + down },
      );
    };
    addEventListener('pointerup', end);
  }
  function applyPanel(panel: PanelJson): void {
    const all = asList(dashboard?.panels);
    const { index = -1 } = edited ?? {};
    edited = undefined;
    if (index >= 0) return update(all.map((old, other) => (other === index ? panel : old)));
    const bottom = Math.max(0, ...all.map(gridPosOf).map(({ y, h }) => y + h));
    const id = Math.max(0, ...all.map(({ id }) => id ?? 0)) + 1;
    update([...all, { ...panel, id, gridPos: { x: 0, y: bottom, w: 12, h: 8 } }]);
  }
  async function saveDraft(): Promise<void> {
    if (!draft) return;
    try {
      const { version } = await saveDashboard({ ...draft, uid }, saved?.version || undefined);
      [saved, draft, errorMessage] = [{ dashboard: draft, version }, undefined, ''];
      updateQuery({ edit: undefined });
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  async function confirmDelete(): Promise<void> {
    if (!confirm(`Delete the dashboard ${dashboard?.title}? Its version history is kept.`)) return;
    try {
      await deleteDashboard(uid);
      navigate('dashboards');
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  /** Dashboard links, which lead to an external URL or to the dashboards with a tag. */
  const links = $derived(
    asList(dashboard?.links).flatMap(({ type, title, url, tags }) => {
      const [tag] = asList(tags as string[]);
      if (type === 'dashboards')
        return [{ title: String(title || tag), href: link('dashboards', { filter: tag }) }];
      return /^https?:/.test(String(url)) ? [{ title: String(title || url), href: String(url) }] : [];
    }),
  );
  const isStored = $derived((saved?.version ?? 0) > 0);
</script>

<div class="stack">
  <div class="row spread">
    {#if isEditing}
      <input
        class="title"
        aria-label="Title"
        value={dashboard?.title}
        onchange={(event) => (draft = { ...draft, title: event.currentTarget.value })}
      />
    {:else}<h1>{dashboard?.title ?? ''}</h1>{/if}
    <div class="row">
      <TimePicker />
      {#if isEditing}
        <button
          onclick={() =>
            (edited = { index: -1, panel: { type: 'timeseries', targets: [{ refId: 'A', expr: '' }] } })}
        >
          <Plus size={16} /> Add panel
        </button>
        <button class="primary" onclick={saveDraft}>Save</button>
        <button onclick={() => ((draft = undefined), updateQuery({ edit: undefined }))}>Cancel</button>
      {:else if dashboard}
        {#if hasScope('rules')}<button onclick={() => (draft = dashboard)}>
            <Pencil size={15} /> Edit
          </button>{/if}
        <Menu label="More dashboard actions" side="right">
          {#snippet button()}More <ChevronDown size={14} />{/snippet}
          {#snippet children(close)}
            <button
              class="item"
              onclick={() => (download(`${uid}.json`, JSON.stringify(dashboard, null, 2)), close())}
            >
              Export as Grafana JSON
            </button>
            {#if isStored}
              <button class="item" onclick={async () => (history = await fetchVersions(uid))}>
                Versions …
              </button>
              {#each history as { version, time, by, isDeleted } (version)}
                <button
                  class="item"
                  disabled={isDeleted || version === saved?.version}
                  onclick={() => (void load(version), close())}
                >
                  {localTime(Date.parse(time) / 1000)} by {by}
                </button>
              {/each}
              {#if hasScope('rules')}<button class="item" onclick={confirmDelete}>Delete …</button>{/if}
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
  <div class="row spread">
    {#if values}<VariableBar {values} />{/if}
    <div class="row">
      {#each links as { title, href }, index (index)}<a {href}>{title}</a>{/each}
    </div>
  </div>
  {#if dashboard && !panels.length && !isEditing}<Notice>This dashboard has no panels yet.</Notice>{/if}
  <div class="grid" bind:this={grid}>
    {#each items as item (item.key)}
      {const { panel, position, isCollapsed } = $derived(item)}
      <div
        class="cell"
        style:--x={position.x + 1}
        style:--y={position.y + 1}
        style:--w={position.w}
        style:--h={position.h}
      >
        {#if panel.type === 'row'}
          <button
            class="plain heading"
            aria-expanded={!isCollapsed}
            onclick={() => {
              const next = new Set(toggled);
              if (!next.delete(item.key)) next.add(item.key);
              toggled = next;
            }}
          >
            {#if isCollapsed}<ChevronRight size={16} />{:else}<ChevronDown size={16} />{/if}
            {interpolate(panel.title ?? '', item.values, 'text')}
            {#if isCollapsed}<span class="quiet">{asList(panel.panels).length || ''}</span>{/if}
          </button>
        {:else}
          <Panel
            {panel}
            values={item.values}
            {annotations}
            onedit={isEditing ? () => (edited = { index: panels.indexOf(panel), panel }) : undefined}
            onremove={isEditing
              ? () => update(asList(dashboard?.panels).filter((_, index) => index !== panels.indexOf(panel)))
              : undefined}
          />
        {/if}
        {#if isEditing && panels.includes(panel)}
          <button
            class="grip small icon"
            aria-label="Move {panel.title || 'the panel'}"
            onpointerdown={(event) => drag(event, item, false)}
            onkeydown={(event) => handleKeydown(event, item)}
          >
            <Grip size={15} />
          </button>
          <div class="corner" role="presentation" onpointerdown={(event) => drag(event, item, true)}></div>
        {/if}
      </div>
    {/each}
  </div>
</div>
{#if edited && values}<PanelEditor
    panel={edited.panel}
    {values}
    onsave={applyPanel}
    onclose={() => (edited = undefined)}
  />{/if}

<style>
  .title {
    font-size: 18px;
    font-weight: 650;
  }
  .grid {
    display: grid;
    grid-template-columns: repeat(24, minmax(0, 1fr));
    grid-auto-rows: 30px;
    gap: 8px;
  }
  .cell {
    position: relative;
    grid-row: var(--y) / span var(--h);
    grid-column: var(--x) / span var(--w);
    min-width: 0;
  }
  .heading {
    justify-content: flex-start;
    width: 100%;
    min-height: 30px;
    font-weight: 650;
  }
  .grip {
    position: absolute;
    top: 4px;
    right: 36px;
    cursor: move;
    touch-action: none;
  }
  .corner {
    position: absolute;
    right: 0;
    bottom: 0;
    width: 16px;
    height: 16px;
    border-right: 3px solid var(--accent);
    border-bottom: 3px solid var(--accent);
    border-radius: 0 0 8px;
    cursor: nwse-resize;
    touch-action: none;
  }
  @media (max-width: 820px) {
    .grid {
      display: flex;
      flex-direction: column;
    }
    .cell {
      height: calc(var(--h) * 38px - 8px);
      min-height: 30px;
    }
  }
</style>
