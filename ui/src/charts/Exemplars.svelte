<!-- Exemplar markers over a graph. A marker opens the exemplar's labels and links. -->
<script lang="ts">
  import LinksDialog from '../links/LinksDialog.svelte';
  import { localTime } from '../time.svelte';
  import { type Exemplar, MARKER_SIZE, placeExemplars, type PlotArea } from './exemplars';
  import { formatNumber } from './units';

  let { exemplars, area }: { exemplars: Exemplar[]; area: PlotArea } = $props();

  /** Links cover this many seconds before and after an exemplar. */
  const MARGIN_SECONDS = 300;
  let selected = $state.raw<Exemplar>();
  const describe = ({ value, time }: Exemplar) => `Exemplar ${formatNumber(value)} at ${localTime(time)}`;
</script>

{#each placeExemplars(exemplars, area) as { exemplar, x, y } (exemplar)}
  <button
    style:left="{x}px"
    style:top="{y}px"
    style:--size="{MARKER_SIZE}px"
    aria-label={describe(exemplar)}
    title={describe(exemplar)}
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
