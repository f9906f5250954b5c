<!-- Gauge panel: shows each value between its minimum and maximum. -->
<script lang="ts">
  import type { PanelData } from '../data/data';
  import { fractionOf, thresholdsOf } from '../data/fields';
  import type { PanelJson } from '../model/grafana';
  import { statValuesOf } from '../data/values';
  import { textWidth } from './fit';
  import Tiles from './Tiles.svelte';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const statValues = $derived(statValuesOf(data.frames, panel));
</script>

{#snippet arc(radius: number, width: number, colour: string, from: number, to: number)}
  <path
    d="M {50 - radius} 52 A {radius} {radius} 0 0 1 {50 + radius} 52"
    pathLength="1"
    style:stroke={colour}
    stroke-width={width}
    stroke-dasharray="0 {from} {to - from} 1"
  />
{/snippet}

<Tiles stats={statValues} orientation={panel.options?.orientation} aspect={1.5}>
  {#snippet tile(stat)}
    <div class="gauge">
      <svg viewBox="0 0 100 56" role="img" aria-label="{stat.title}: {stat.text}">
        {@render arc(40, 9, 'var(--hover)', 0, 1)}
        {@render arc(40, 9, stat.colour ?? 'var(--accent)', 0, fractionOf(stat.number, stat.field))}
        {#each panel.options?.showThresholdMarkers === false ? [] : thresholdsOf(stat.field) as { value, colour }, index (index)}
          {@render arc(47.5, 2, colour, fractionOf(value, stat.field), 1)}
        {/each}
        <text x="50" y="50" text-anchor="middle" font-size={Math.min(16, 60 / textWidth(stat.text))}>
          {stat.text}
        </text>
      </svg>
      {#if statValues.length > 1}<span class="quiet" title={stat.title}>{stat.title}</span>{/if}
    </div>
  {/snippet}
</Tiles>

<style>
  .gauge {
    display: flex;
    flex-direction: column;
    align-items: center;
    justify-content: center;
    height: 100%;
  }

  svg {
    width: 100%;
    min-height: 0;
    max-height: 170px;
  }

  span {
    flex: none;
    max-width: 100%;
    font-size: 12px;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }

  path {
    fill: none;
  }

  text {
    fill: var(--text);
    font-weight: 650;
  }
</style>
