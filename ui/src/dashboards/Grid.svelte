<!-- The panels and rows of a dashboard. While it is edited, they can be moved and resized. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import ChevronRight from '@lucide/svelte/icons/chevron-right';
  import Grip from '@lucide/svelte/icons/grip';
  import { SvelteSet } from 'svelte/reactivity';
  import type { Annotation } from '../charts/overlays';
  import { updateQuery } from '../router.svelte';
  import { asList, type GridPos, kindOf, type PanelJson } from './model/grafana';
  import { arrange, type LayoutItem, layout, gridPosOf, withCopy } from './model/layout';
  import { interpolate, type VariableValues } from './model/variables';
  import { zoomParameters } from './model/zoom';
  import Panel from './Panel.svelte';
  import type { PanelActions } from './PanelMenu.svelte';

  interface Props {
    panels: PanelJson[];
    values: VariableValues;
    annotations: Annotation[];
    isEditing: boolean;
    onchange: (panels: PanelJson[]) => void;
    onedit: (panel: PanelJson) => void;
  }

  let { panels, values, annotations, isEditing, onchange, onedit }: Props = $props();

  /** Height of a grid cell including the gap below it, in pixels. */
  const CELL_HEIGHT = 38;
  const KEY_OFFSETS: Record<string, [number, number]> = {
    ArrowLeft: [-1, 0],
    ArrowRight: [1, 0],
    ArrowUp: [0, -1],
    ArrowDown: [0, 1],
  };

  const toggled = new SvelteSet<string>();
  let grid = $state<HTMLDivElement>();

  const items = $derived(layout(panels, values, isEditing ? null : toggled));
  /** On a small screen, two such panels share a line. */
  const isSmall = ({ panel, position }: LayoutItem) =>
    position.w <= 8 && ['stat', 'gauge'].includes(kindOf(panel));
  const remove = (panel: PanelJson) => onchange(panels.filter((other) => other !== panel));

  function actionsOf(item: LayoutItem): PanelActions {
    if (!isEditing) return { view: () => updateQuery(zoomParameters(item, values), true) };
    return {
      edit: () => onedit(item.panel),
      duplicate: () => onchange(withCopy(panels, item.panel)),
      remove: () => remove(item.panel),
    };
  }

  function move(item: LayoutItem, target: GridPos): void {
    const index = panels.indexOf(item.panel);
    const positions = arrange(panels.map(gridPosOf), index, target);
    // Unmoved panels keep their identity, so that they do not repeat their queries.
    const isSame = (a?: GridPos, b?: GridPos) =>
      a?.x === b?.x && a?.y === b?.y && a?.w === b?.w && a?.h === b?.h;
    onchange(
      panels.map((panel, other) =>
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
</script>

<div class="grid" bind:this={grid}>
  {#each items as item (item.key)}
    {const { panel, position, isCollapsed } = $derived(item)}
    <div
      class={['cell', { half: isSmall(item), header: panel.type === 'row' }]}
      style:--x={position.x + 1}
      style:--y={position.y + 1}
      style:--w={position.w}
      style:--h={position.h}
    >
      {#if panel.type === 'row'}
        <button
          class="plain heading"
          aria-expanded={!isCollapsed}
          disabled={isEditing}
          onclick={() => toggled.delete(item.key) || toggled.add(item.key)}
        >
          {#if isCollapsed}<ChevronRight size={16} />{:else}<ChevronDown size={16} />{/if}
          {interpolate(panel.title ?? '', item.values, 'text') || 'Row'}
          {#if isCollapsed}<span class="quiet">{asList(panel.panels).length || ''}</span>{/if}
        </button>
        {#if isEditing}
          <button class="small" aria-label="Edit the row {panel.title}" onclick={() => onedit(panel)}>
            Edit
          </button>
          <button
            class="small remove"
            aria-label="Remove the row {panel.title}"
            onclick={() => remove(panel)}
          >
            Remove
          </button>
        {/if}
      {:else}
        <Panel {panel} values={item.values} {annotations} actions={actionsOf(item)} />
      {/if}
      {#if isEditing}
        <button
          class="grip small icon"
          aria-label="Move {panel.title || 'the panel'}"
          onpointerdown={(event) => drag(event, item, false)}
          onkeydown={(event) => handleKeydown(event, item)}
        >
          <Grip size={15} />
        </button>
        {#if panel.type !== 'row'}<div
            class="corner"
            role="presentation"
            onpointerdown={(event) => drag(event, item, true)}
          ></div>{/if}
      {/if}
    </div>
  {/each}
</div>

<style>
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
  .header {
    display: flex;
    align-items: center;
    gap: 6px;
  }

  .remove {
    margin-right: 70px;
  }

  .heading {
    justify-content: flex-start;
    flex: 1;
    overflow: hidden;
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
      grid-template-columns: 1fr 1fr;
      grid-auto-rows: auto;
    }

    .cell {
      grid-area: auto / span 2;
      height: clamp(110px, var(--h) * 38px - 8px, 420px);
    }

    .half {
      grid-column: auto;
      height: clamp(68px, var(--h) * 38px - 8px, 106px);
    }

    .header {
      height: 30px;
    }
  }
</style>
