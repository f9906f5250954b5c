<!-- Gauge panel: shows each value between its minimum and maximum. -->
<script lang="ts">
  import type { PanelData } from '../data/data';
  import type { PanelJson } from '../model/grafana';
  import { fractionOf, statValuesOf } from '../data/values';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const GAUGES_MAX = 24;
  const statValues = $derived(statValuesOf(data.frames, panel));
  const ARC_LENGTH = Math.PI * 40;
</script>

<div class="gauges">
  {#each statValues.slice(0, GAUGES_MAX) as stat, index (index)}
    <div class="gauge">
      <svg viewBox="0 0 100 56" role="img" aria-label="{stat.title}: {stat.text}">
        <path class="whole" d="M 10 52 A 40 40 0 0 1 90 52" />
        <path
          d="M 10 52 A 40 40 0 0 1 90 52"
          stroke={stat.colour ?? 'var(--accent)'}
          stroke-dasharray="{fractionOf(stat, statValues) * ARC_LENGTH} {ARC_LENGTH}"
        />
        <text x="50" y="50" text-anchor="middle">{stat.text}</text>
      </svg>
      {#if statValues.length > 1}<span class="quiet">{stat.title}</span>{/if}
    </div>
  {/each}
</div>

<style>
  .gauges {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(90px, 100%), 1fr));
    gap: 6px;
    align-items: center;
    height: 100%;
    overflow: auto;
  }
  .gauge {
    display: flex;
    flex-direction: column;
    align-items: center;
    min-width: 0;
    font-size: 12px;
  }
  svg {
    width: 100%;
    max-height: 150px;
  }
  path {
    fill: none;
    stroke-width: 9;
  }
  .whole {
    stroke: var(--hover);
  }
  text {
    fill: var(--text);
    font-size: 13px;
    font-weight: 650;
  }
</style>
