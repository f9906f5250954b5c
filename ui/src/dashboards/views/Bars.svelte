<!-- Bar gauge and bar chart panels. -->
<script lang="ts">
  import type { PanelData } from '../data/data';
  import { fractionOf } from '../data/fields';
  import { asObject, type PanelJson, withPath } from '../model/grafana';
  import { statValuesOf } from '../data/values';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const BARS_MAX = 200;
  /** In a narrower panel, each bar gets a line of its own. */
  const ONE_LINE_WIDTH_MIN = 260;

  let width = $state(0);
  const options = $derived(asObject(panel.options));
  /** A bar chart has one bar for each row of its table. */
  const statValues = $derived(
    statValuesOf(
      data.frames,
      panel.type === 'barchart' ? withPath(panel, 'options.reduceOptions', { values: true }) : panel,
    ),
  );
  const direction = $derived(
    options.orientation === 'vertical' ? 'vertical' : width < ONE_LINE_WIDTH_MIN ? 'narrow' : 'wide',
  );
</script>

<ul class={direction} bind:offsetWidth={width}>
  {#each statValues.slice(0, BARS_MAX) as stat, index (index)}
    <li
      style:--share="{fractionOf(stat.number, stat.field) * 100}%"
      style:--own={stat.colour ?? 'var(--accent)'}
    >
      <span class="title" title={stat.title}>{statValues.length > 1 ? stat.title : ''}</span>
      <span class={['bar', String(options.displayMode), { unfilled: options.showUnfilled !== false }]}>
        <i></i>
      </span>
      <b class={{ hidden: options.valueMode === 'hidden' }}>{stat.text}</b>
    </li>
  {/each}
  {#if statValues.length > BARS_MAX}<li>
      <span class="title quiet">and {statValues.length - BARS_MAX} more</span>
    </li>{/if}
</ul>

<style>
  ul {
    position: relative;
    display: grid;
    gap: 3px 10px;
    height: 100%;
    margin: 0;
    padding: 0;
    font-size: 12.5px;
    overflow: auto;
    list-style: none;
  }

  .wide {
    grid-template-columns: fit-content(45%) 1fr auto;
    grid-auto-rows: minmax(min-content, 72px);
    align-items: center;
  }

  .wide li {
    display: contents;
  }

  .narrow {
    grid-auto-rows: minmax(min-content, 36px);
    font-size: 11.5px;
    line-height: 1.25;
  }

  .narrow li {
    display: grid;
    grid-template: auto minmax(4px, 1fr) / minmax(0, 1fr) auto;
    column-gap: 4px;
  }

  .narrow .bar {
    grid-area: 2 / 1 / 3 / 3;
    height: auto;
  }

  .vertical {
    grid-auto-flow: column;
    grid-auto-columns: minmax(min-content, 1fr);
  }

  .vertical li {
    display: flex;
    flex-direction: column-reverse;
    text-align: center;
  }

  .vertical .title {
    contain: inline-size;
  }

  .vertical .bar {
    --along: to top;
    flex: 1;
  }

  .title {
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }

  .bar {
    --along: to right;
    position: relative;
    height: 75%;
    border-radius: 3px;
    overflow: hidden;
  }

  .unfilled {
    background: var(--hover);
  }

  .lcd {
    mask-image: repeating-linear-gradient(var(--along), black 0 7px, transparent 7px 9px);
  }

  i {
    position: absolute;
    inset: 0 calc(100% - var(--share)) 0 0;
    background: var(--own);
  }

  .vertical i {
    inset: calc(100% - var(--share)) 0 0;
  }

  .gradient i {
    background: linear-gradient(var(--along), color-mix(in srgb, var(--own) 45%, transparent), var(--own));
  }

  b {
    font-weight: 600;
    white-space: nowrap;
  }

  .wide b {
    text-align: right;
  }
</style>
