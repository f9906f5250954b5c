<!-- Pie chart panel, with a legend that lists the values. -->
<script lang="ts">
  import { colourOf } from '../../charts/colours';
  import type { PanelData } from '../data/data';
  import { fixedColour } from '../data/fields';
  import type { PanelJson } from '../model/grafana';
  import { statValuesOf } from '../data/values';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const CIRCUMFERENCE = 2 * Math.PI * 34;
  const statValues = $derived(
    statValuesOf(data.frames, panel).filter(({ number }) => number !== null && number > 0),
  );
  const total = $derived(statValues.reduce((sum, { number }) => sum + (number ?? 0), 0));
  const slices = $derived.by(() => {
    let offset = 0;
    return statValues.map((stat, index) => {
      const share = (stat.number ?? 0) / total;
      const slice = { ...stat, share, offset, colour: fixedColour(stat.field) ?? colourOf(index) };
      offset += share;
      return slice;
    });
  });
</script>

<div class="pie">
  <svg viewBox="0 0 100 100" role="img" aria-label="Pie chart with {slices.length} slices">
    {#each slices as { share, offset, colour }, index (index)}
      <circle
        cx="50"
        cy="50"
        r="34"
        stroke={colour}
        stroke-dasharray="{Math.max(0, share * CIRCUMFERENCE - 0.8)} {CIRCUMFERENCE}"
        stroke-dashoffset={-offset * CIRCUMFERENCE}
        transform="rotate(-90 50 50)"
      />
    {/each}
  </svg>
  <ul>
    {#each slices as { title, text, share, colour }, index (index)}
      <li>
        <i style:background={colour}></i><span>{title}</span><b>{text}</b><span class="quiet">
          {(share * 100).toFixed(0)} %
        </span>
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
  svg {
    flex: 1;
    min-width: 90px;
    max-height: 100%;
  }
  circle {
    fill: none;
    stroke-width: 20;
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
    align-items: center;
  }
  li span:first-of-type {
    flex: 1;
    overflow-wrap: anywhere;
  }
  i {
    width: 10px;
    height: 10px;
    border-radius: 3px;
  }
</style>
