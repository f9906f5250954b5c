<!-- Pie chart panel, with a legend that lists the values. -->
<script lang="ts">
  import { colourOf } from '../../charts/colours';
  import type { PanelData } from '../data/data';
  import { asList, asObject, atPath, type PanelJson } from '../model/grafana';
  import { statValuesOf } from '../data/values';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const legend = $derived(asObject(panel.options?.legend));
  const shownValues = $derived(legend.values ? asList(legend.values as string[]) : ['value', 'percent']);
  /** Slices are drawn as strokes of a circle with this radius. */
  const radius = $derived(panel.options?.pieType === 'pie' ? 22 : 34);
  const circumference = $derived(2 * Math.PI * radius);
  const statValues = $derived(
    statValuesOf(data.frames, panel).filter(({ number }) => number !== null && number > 0),
  );
  const total = $derived(statValues.reduce((sum, { number }) => sum + (number ?? 0), 0));
  const slices = $derived.by(() => {
    let offset = 0;
    return statValues.map((stat, index) => {
      const share = (stat.number ?? 0) / total;
      const isFixed = atPath(stat.field.config, 'color.mode') === 'fixed';
      const slice = { ...stat, share, offset, colour: (isFixed && stat.colour) || colourOf(index) };
      offset += share;
      return slice;
    });
  });
</script>

<div class={['pie', { below: legend.placement === 'bottom' }]}>
  <svg viewBox="0 0 100 100" role="img" aria-label="Pie chart with {slices.length} slices">
    {#each slices as { share, offset, colour }, index (index)}
      <circle
        cx="50"
        cy="50"
        r={radius}
        stroke-width={2 * (44 - radius)}
        stroke={colour}
        stroke-dasharray="{Math.max(0, share * circumference - 0.8)} {circumference}"
        stroke-dashoffset={-offset * circumference}
        transform="rotate(-90 50 50)"
      />
    {/each}
  </svg>
  <ul class={{ hidden: legend.showLegend === false || legend.displayMode === 'hidden' }}>
    {#each slices as { title, text, share, colour }, index (index)}
      <li>
        <i style:background={colour}></i><span>{title}</span>
        {#if shownValues.includes('value')}<b>{text}</b>{/if}
        {#if shownValues.includes('percent')}<span class="quiet">{(share * 100).toFixed(0)} %</span>{/if}
      </li>
    {/each}
  </ul>
</div>

<style>
  .pie {
    display: flex;
    gap: 10px;
    align-items: center;
    height: 100%;
    overflow: auto;
  }
  .below {
    flex-direction: column;
  }

  .below ul {
    display: flex;
    flex: none;
    flex-wrap: wrap;
    gap: 0 12px;
    max-height: 35%;
  }

  svg {
    flex: 1;
    min-height: 0;
    min-width: 90px;
    max-height: 100%;
  }
  circle {
    fill: none;
  }
  ul {
    flex: 1;
    max-height: 100%;
    margin: 0;
    padding: 0;
    overflow: auto;
    font-size: 12.5px;
    list-style: none;
  }
  li {
    display: flex;
    gap: 6px;
    white-space: nowrap;
    align-items: center;
  }
  li span:first-of-type {
    flex: 1;
    overflow: hidden;
    text-overflow: ellipsis;
  }
  i {
    flex: none;
    width: 10px;
    height: 10px;
    border-radius: 3px;
  }
</style>
