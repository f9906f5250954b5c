<!-- Exemplar markers over a graph. A marker opens the exemplar's labels and links. -->
<script lang="ts">
  import LinksDialog from '../links/LinksDialog.svelte';
  import { localTime } from '../time.svelte';
  import { type Exemplar, MARKER_SIZE, placeExemplars, type PlotArea } from './exemplars';
  import { formatNumber } from './units';

  interface Props {
    exemplars: Exemplar[];
    area: PlotArea;
    /** Passes a press on a marker to the graph, because it may begin a drag. */
    onpress: (event: MouseEvent) => void;
  }
  let { exemplars, area, onpress }: Props = $props();

  /** Links cover this many seconds before and after an exemplar. */
  const MARGIN_SECONDS = 300;
  let selected = $state.raw<Exemplar>();
  const describe = ({ value, time }: Exemplar) => `Exemplar ${formatNumber(value)} at ${localTime(time)}`;

  /** A shorter drag, in pixels, is a click. */
  const DRAG_MIN = 4;
  let isMouseDown = $state(false);
  let pressed: { exemplar: Exemplar; x: number } | undefined;

  function press(event: MouseEvent, exemplar: Exemplar): void {
    if (event.button !== 0) return;
    pressed = { exemplar, x: event.clientX };
    onpress(event);
  }

  function release({ clientX }: MouseEvent): void {
    if (pressed && Math.abs(clientX - pressed.x) < DRAG_MIN) selected = pressed.exemplar;
    pressed = undefined;
    isMouseDown = false;
  }
</script>

<svelte:window onmousedown={({ button }) => (isMouseDown = button === 0)} onmouseup={release} />

{#each placeExemplars(exemplars, area) as { exemplar, x, y } (exemplar)}
  <button
    style:left="{x}px"
    style:top="{y}px"
    style:--size="{MARKER_SIZE}px"
    aria-label={describe(exemplar)}
    title={describe(exemplar)}
    style:pointer-events={isMouseDown ? 'none' : undefined}
    onmousedown={(event) => press(event, exemplar)}
    onclick={() => (selected = exemplar)}
  ></button>
{/each}
{#if selected}
  <LinksDialog
    title={describe(selected)}
    labels={{ ...selected.seriesLabels, ...selected.labels }}
    range={{ start: selected.time - MARGIN_SECONDS, end: selected.time + MARGIN_SECONDS }}
    onclose={() => (selected = undefined)}
  />
{/if}

<style>
  button,
  button:hover:not(:disabled) {
    position: absolute;
    width: var(--size);
    min-height: var(--size);
    padding: 0;
    border: 0;
    background: none;
    translate: -50% -50%;
  }
  button::before {
    content: '';
    width: 7px;
    height: 7px;
    outline: 1px solid var(--surface);
    background: var(--good);
    rotate: 45deg;
  }
  button:hover::before {
    scale: 1.5;
  }
</style>
