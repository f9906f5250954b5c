<!-- Stat panel: large values, each with a sparkline. -->
<script lang="ts">
  import { asNumber, asObject, type PanelJson } from '../model/grafana';
  import { dataLink } from '../model/links';
  import type { VariableValues } from '../model/variables';
  import { textWidth } from './fit';
  import Tiles from './Tiles.svelte';
  import type { PanelData } from '../data/data';
  import { statValuesOf, type StatValue } from '../data/values';

  let { data, panel, values }: { data: PanelData; panel: PanelJson; values: VariableValues } = $props();

  const options = $derived(asObject(panel.options));
  const statValues = $derived(statValuesOf(data.frames, panel));
  const isFilled = $derived(options.colorMode === 'background' || options.colorMode === 'background_solid');
  const mode = $derived(String(options.textMode ?? 'auto'));
  const hasTitles = $derived(mode === 'value_and_name' || (mode === 'auto' && statValues.length > 1));
  const textOf = ({ text, title }: StatValue) => (mode === 'none' ? '' : mode === 'name' ? title : text);
  /** All values get the size that fits the longest one. */
  const widest = $derived(Math.max(1, ...statValues.slice(0, 100).map((stat) => textWidth(textOf(stat)))));
  const pixels = (size: unknown) => (asNumber(size) ? `${size}px` : undefined);

  /** Returns the points of a sparkline for a 100 by 30 view box. */
  function sparkline({ field }: StatValue): string {
    const numbers = field.values.filter(
      (value): value is number => typeof value === 'number' && Number.isFinite(value),
    );
    if (options.graphMode === 'none' || numbers.length < 3) return '';
    const [low, high] = [numbers.reduce((a, b) => Math.min(a, b)), numbers.reduce((a, b) => Math.max(a, b))];
    const y = (value: number) => 28 - ((value - low) / (high - low || 1)) * 26;
    return numbers
      .map((value, index) => `${((index / (numbers.length - 1)) * 100).toFixed(1)},${y(value).toFixed(1)}`)
      .join(' ');
  }
</script>

<Tiles stats={statValues} orientation={options.orientation} aspect={2.5}>
  {#snippet tile(stat)}
    {const line = $derived(sparkline(stat))}
    {const link = $derived(dataLink(stat.field, stat.number, values))}
    <div
      class={[
        'stat',
        {
          filled: isFilled && stat.colour,
          titled: hasTitles,
          coloured: !isFilled && options.colorMode !== 'none' && stat.colour,
        },
      ]}
      style:--own={stat.colour}
      style:--widest={widest}
      style:--value-size={pixels(asObject(options.text).valueSize)}
      style:--title-size={pixels(asObject(options.text).titleSize)}
    >
      {#if hasTitles}<span class="title" title={stat.title}>{stat.title}</span>{/if}
      <b>
        {#if link}<a href={link.href} target={link.target} title={link.title}>
            {textOf(stat)}
          </a>{:else}{textOf(stat)}{/if}
      </b>
      {#if line}
        <svg viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
          <polyline points={line} />
        </svg>
      {/if}
    </div>
  {/snippet}
</Tiles>

<style>
  .stat {
    --room: 90cqw;
    --height: max(50cqh, min(80cqh, 24px));
    position: relative;
    display: flex;
    flex-direction: column;
    align-items: center;
    justify-content: safe center;
    height: 100%;
    border-radius: 7px;
    overflow: hidden auto;
  }

  .titled {
    --height: 42cqh;
  }

  @container (max-height: 44px) {
    .titled {
      --room: 48cqw;
      --height: 72cqh;
      flex-direction: row;
      justify-content: space-between;
      padding: 0 6px;
    }
  }

  .filled {
    background: color-mix(in srgb, var(--own) 20%, var(--surface));
    box-shadow: inset 4px 0 0 var(--own);
  }

  b {
    z-index: 1;
    flex: none;
    font-size: min(var(--value-size, 44px), var(--height), var(--room) / var(--widest));
    line-height: 1.15;
    /* The browser's minimum font size may exceed the one that fits. */
    max-width: 100%;
    overflow-wrap: anywhere;
    text-align: center;
  }

  /* The text colour keeps the contrast of any configured colour high. */
  .coloured b {
    color: color-mix(in srgb, var(--own) 75%, var(--text));
  }

  a {
    color: inherit;
  }

  .title {
    z-index: 1;
    max-width: 100%;
    padding: 0 4px;
    color: var(--quiet);
    font-size: min(var(--title-size, 12px), max(12px, 30cqh));
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }

  .filled .title {
    color: var(--text);
  }

  svg {
    position: absolute;
    inset: auto 0 0;
    width: 100%;
    height: 26%;
  }

  polyline {
    fill: none;
    stroke: var(--own, var(--accent));
    stroke-width: 1.5;
    opacity: 0.4;
    vector-effect: non-scaling-stroke;
  }
</style>
