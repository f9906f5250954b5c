<!-- A dashboard, to look at and to change. Changes are a draft until they are saved. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import ChevronRight from '@lucide/svelte/icons/chevron-right';
  import Grip from '@lucide/svelte/icons/grip';
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import { reason } from '../api/client';
  import type { Mark } from '../charts/options';
  import { download } from '../explore/share';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { change, go, link, place } from '../router.svelte';
  import { may } from '../session.svelte';
  import { localTime, time } from '../time.svelte';
  import { marksFor } from './data/annotations';
  import { open, remove, save, type Version, versions } from './model/api';
  import { asList, type BoardJson, type PanelJson, type Place } from './model/grafana';
  import { arrange, type Item, layout, placeOf } from './model/layout';
  import { modernised } from './model/legacy';
  import Panel from './Panel.svelte';
  import PanelEditor from './PanelEditor.svelte';
  import { interpolate, resolve, type Values } from './model/variables';
  import VariableBar from './VariableBar.svelte';

  let { uid }: { uid: string } = $props();

  /** The height of a cell and the gap below it, in pixels. */
  const CELL = 38;
  const MOVES: Record<string, [number, number]> = {
    ArrowLeft: [-1, 0],
    ArrowRight: [1, 0],
    ArrowUp: [0, -1],
    ArrowDown: [0, 1],
  };

  let saved = $state.raw<{ board: BoardJson; version: number }>();
  let draft = $state.raw<BoardJson>();
  let values = $state.raw<Values>();
  let marks = $state.raw<Mark[]>([]);
  let past = $state.raw<Version[]>([]);
  let toggled = $state(new Set<string>());
  let edited = $state.raw<{ index: number; panel: PanelJson }>();
  let mistake = $state('');
  let grid = $state<HTMLDivElement>();

  const board = $derived(draft ?? saved?.board);
  const panels = $derived(asList(board?.panels).map(modernised));
  const items = $derived(values ? layout(panels, values, toggled) : []);
  const isEditing = $derived(draft !== undefined);

  async function load(version?: number): Promise<void> {
    try {
      const opened = await open(uid, version);
      const { time, refresh } = opened.board;
      if (!place.query.has('from') && time?.from)
        change({ from: time.from, to: time.to === 'now' ? undefined : time.to });
      if (!place.query.has('refresh') && typeof refresh === 'string') change({ refresh });
      if (version === undefined) saved = opened;
      else draft = opened.board;
      if (place.query.has('edit') && may('rules')) draft = opened.board;
    } catch (error) {
      mistake = reason(error);
    }
  }
  void load();

  const hasBoard = $derived(board !== undefined);
  const variables = $derived(board?.templating?.list);
  const annotations = $derived(board?.annotations);
  // The variables follow their choice and the range, not each refresh.
  const asked = $derived(
    `${time.from} ${time.to} ${place.query.toString().replace(/(^|&)(from|to|refresh|edit)=[^&]*/g, '')}`,
  );
  $effect(() => {
    void asked;
    if (!hasBoard) return;
    let isOld = false;
    resolve(asList(variables), time.range, (name) => place.query.getAll(`var-${name}`)).then(
      (found) => isOld || (values = found),
      (error) => isOld || ([mistake, values] = [reason(error), {}]),
    );
    return () => (isOld = true);
  });
  $effect(() => {
    if (!values) return;
    let isOld = false;
    void marksFor({ annotations }, values, time.range).then((found) => isOld || (marks = found));
    return () => (isOld = true);
  });

  function update(panels: PanelJson[]): void {
    draft = { ...board, panels };
  }
  function move(item: Item, wanted: Place): void {
    const all = asList(board?.panels);
    const index = panels.indexOf(item.panel);
    const places = arrange(all.map(placeOf), index, wanted);
    // Panels that stay where they are need not ask again.
    const isSame = (a?: Place, b?: Place) => a?.x === b?.x && a?.y === b?.y && a?.w === b?.w && a?.h === b?.h;
    update(
      all.map((panel, other) =>
        isSame(panel.gridPos, places[other]) ? panel : { ...panel, gridPos: places[other] },
      ),
    );
  }

  /** With the arrow keys a panel moves, and with Shift its corner. */
  function press(event: KeyboardEvent, item: Item): void {
    const [x, y] = MOVES[event.key] ?? [];
    if (x === undefined || y === undefined) return;
    event.preventDefault();
    const now = placeOf(item.panel);
    move(
      item,
      event.shiftKey ? { ...now, w: now.w + x, h: now.h + y } : { ...now, x: now.x + x, y: now.y + y },
    );
  }
  /** A drag moves a panel, or its corner. */
  function drag(event: PointerEvent, item: Item, isCorner: boolean): void {
    event.preventDefault();
    const [start, cellWidth] = [placeOf(item.panel), (grid?.clientWidth ?? 1) / 24];
    const [x, y] = [event.clientX, event.clientY];
    const end = (event: PointerEvent) => {
      removeEventListener('pointerup', end);
      const [right, down] = [
        Math.round((event.clientX - x) / cellWidth),
        Math.round((event.clientY - y) / CELL),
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
  function takePanel(panel: PanelJson): void {
    const all = asList(board?.panels);
    const { index = -1 } = edited ?? {};
    edited = undefined;
    if (index >= 0) return update(all.map((old, other) => (other === index ? panel : old)));
    const bottom = Math.max(0, ...all.map(placeOf).map(({ y, h }) => y + h));
    const id = Math.max(0, ...all.map(({ id }) => id ?? 0)) + 1;
    update([...all, { ...panel, id, gridPos: { x: 0, y: bottom, w: 12, h: 8 } }]);
  }
  async function keep(): Promise<void> {
    if (!draft) return;
    try {
      const { version } = await save({ ...draft, uid }, saved?.version || undefined);
      [saved, draft, mistake] = [{ board: draft, version }, undefined, ''];
      change({ edit: undefined });
    } catch (error) {
      mistake = reason(error);
    }
  }
  async function drop(): Promise<void> {
    if (!confirm(`Delete the dashboard ${board?.title}? Its versions stay.`)) return;
    try {
      await remove(uid);
      go('dashboards');
    } catch (error) {
      mistake = reason(error);
    }
  }
  /** Where its author thinks that one goes next: a page elsewhere, or the dashboards with a tag. */
  const links = $derived(
    asList(board?.links).flatMap(({ type, title, url, tags }) => {
      const [tag] = asList(tags as string[]);
      if (type === 'dashboards')
        return [{ title: String(title || tag), href: link('dashboards', { filter: tag }) }];
      return /^https?:/.test(String(url)) ? [{ title: String(title || url), href: String(url) }] : [];
    }),
  );
  const hasOwn = $derived((saved?.version ?? 0) > 0);
</script>

<div class="stack">
  <div class="row spread">
    {#if isEditing}
      <input
        class="title"
        aria-label="Title"
        value={board?.title}
        onchange={(event) => (draft = { ...draft, title: event.currentTarget.value })}
      />
    {:else}<h1>{board?.title ?? ''}</h1>{/if}
    <div class="row">
      <TimePicker />
      {#if isEditing}
        <button
          onclick={() =>
            (edited = { index: -1, panel: { type: 'timeseries', targets: [{ refId: 'A', expr: '' }] } })}
        >
          <Plus size={16} /> Panel
        </button>
        <button class="primary" onclick={keep}>Save</button>
        <button onclick={() => ((draft = undefined), change({ edit: undefined }))}>Cancel</button>
      {:else if board}
        {#if may('rules')}<button onclick={() => (draft = board)}><Pencil size={15} /> Edit</button>{/if}
        <Menu label="More about this dashboard" side="right">
          {#snippet button()}More <ChevronDown size={14} />{/snippet}
          {#snippet children(close)}
            <button
              class="item"
              onclick={() => (download(`${uid}.json`, JSON.stringify(board, null, 2)), close())}
            >
              Export, for Grafana
            </button>
            {#if hasOwn}
              <button class="item" onclick={async () => (past = await versions(uid))}>Versions …</button>
              {#each past as { version, time, by, isDeleted } (version)}
                <button
                  class="item"
                  disabled={isDeleted || version === saved?.version}
                  onclick={() => (void load(version), close())}
                >
                  {localTime(Date.parse(time) / 1000)} by {by}
                </button>
              {/each}
              {#if may('rules')}<button class="item" onclick={drop}>Delete …</button>{/if}
            {/if}
          {/snippet}
        </Menu>
      {/if}
    </div>
  </div>
  {#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
  {#if isEditing}<p class="quiet">
      Drag a panel by its grip, or move it with the arrow keys. With Shift, they change its size.
    </p>{/if}
  <div class="row spread">
    {#if values}<VariableBar {values} />{/if}
    <div class="row">
      {#each links as { title, href }, index (index)}<a {href}>{title}</a>{/each}
    </div>
  </div>
  {#if board && !panels.length && !isEditing}<Notice>This dashboard has no panels yet.</Notice>{/if}
  <div class="grid" bind:this={grid}>
    {#each items as item (item.key)}
      {const { panel, place: at, isClosed } = $derived(item)}
      <div class="cell" style:--x={at.x + 1} style:--y={at.y + 1} style:--w={at.w} style:--h={at.h}>
        {#if panel.type === 'row'}
          <button
            class="plain heading"
            aria-expanded={!isClosed}
            onclick={() => {
              const next = new Set(toggled);
              if (!next.delete(item.key)) next.add(item.key);
              toggled = next;
            }}
          >
            {#if isClosed}<ChevronRight size={16} />{:else}<ChevronDown size={16} />{/if}
            {interpolate(panel.title ?? '', item.values, 'text')}
            {#if isClosed}<span class="quiet">{asList(panel.panels).length || ''}</span>{/if}
          </button>
        {:else}
          <Panel
            {panel}
            values={item.values}
            {marks}
            onedit={isEditing ? () => (edited = { index: panels.indexOf(panel), panel }) : undefined}
            onremove={isEditing
              ? () => update(asList(board?.panels).filter((_, index) => index !== panels.indexOf(panel)))
              : undefined}
          />
        {/if}
        {#if isEditing && panels.includes(panel)}
          <button
            class="grip small icon"
            aria-label="Move {panel.title || 'the panel'}"
            onpointerdown={(event) => drag(event, item, false)}
            onkeydown={(event) => press(event, item)}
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
    onsave={takePanel}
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
