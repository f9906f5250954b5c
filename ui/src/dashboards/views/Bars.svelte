<!-- Bar gauge and bar chart panels. -->
<script lang="ts">
  import type { PanelData } from '../data/data';
  import type { PanelJson } from '../model/grafana';
  import { fractionOf, statValuesOf, type StatValue } from '../data/values';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const BARS_MAX = 200;
  /** A bar chart has one bar for each row of its table. */
  const statValues = $derived.by((): StatValue[] => {
    if (panel.type !== 'barchart') return statValuesOf(data.frames, panel);
    return statValuesOf(data.frames, {
      ...panel,
      options: { ...panel.options, reduceOptions: { values: true } },
    });
  });
</script>

<ul>
  {#each statValues.slice(0, BARS_MAX) as stat, index (index)}
    <li>
      <span class="title" title={stat.title}>{stat.title}</span>
      <span class="bar">
        <i
          style:width="{fractionOf(stat, statValues) * 100}%"
          style:background={stat.colour ?? 'var(--accent)'}
        ></i>
      </span>
      <b>{stat.text}</b>
    </li>
  {/each}
</ul>

<style>
  ul {
    display: grid;
    grid-template-columns: minmax(60px, auto) 1fr auto;
    gap: 5px 10px;
    align-content: start;
    height: 100%;
    margin: 0;
    padding: 0;
    overflow: auto;
    list-style: none;
  }
  li {
    display: contents;
  }
  .title {
    max-width: 30ch;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .bar {
    align-self: center;
    height: 14px;
    border-radius: 4px;
    background: var(--hover);
    overflow: hidden;
  }
  i {
    display: block;
    height: 100%;
  }
  b {
    font-weight: 600;
    text-align: right;
    white-space: nowrap;
  }
</style>
