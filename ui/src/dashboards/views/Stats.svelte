<!-- Stat panel: large values, each with a sparkline. -->
<script lang="ts">
  import { asObject, type PanelJson } from '../model/grafana';
  import type { PanelData } from '../data/data';
  import { statValuesOf, type StatValue } from '../data/values';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const STATS_MAX = 60;
  const options = $derived(asObject(panel.options));
  const statValues = $derived(statValuesOf(data.frames, panel));
  const isFilled = $derived(options.colorMode === 'background' || options.colorMode === 'background_solid');
  const hasTitles = $derived(
    statValues.length > 1
      ? options.textMode !== 'value'
      : ['name', 'value_and_name'].includes(String(options.textMode)),
  );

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

<div class="stats">
  {#each statValues.slice(0, STATS_MAX) as stat, index (index)}
    {const line = $derived(sparkline(stat))}
    <div class={['stat', { filled: isFilled && stat.colour }]} style:--own={stat.colour}>
      {#if hasTitles}<span class="title">{stat.title}</span>{/if}
      {#if options.textMode !== 'name'}<b>{stat.text}</b>{/if}
      {#if line}
        <svg viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
          <polyline points={line} />
        </svg>
      {/if}
    </div>
  {/each}
</div>

<style>
  .stats {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(110px, 100%), 1fr));
    gap: 6px;
    height: 100%;
    overflow: auto;
  }
  .stat {
    position: relative;
    display: flex;
    flex-direction: column;
    align-items: center;
    justify-content: center;
    min-height: 44px;
    border-radius: 7px;
    container-type: size;
    overflow: hidden;
  }
  .filled {
    background: color-mix(in srgb, var(--own) 20%, var(--surface));
    box-shadow: inset 4px 0 0 var(--own);
  }
  b {
    z-index: 1;
    max-width: 100%;
    font-size: clamp(13px, min(46cqh, 17cqw), 44px);
    line-height: 1.15;
    letter-spacing: -0.02em;
    text-align: center;
    overflow-wrap: anywhere;
  }
  .title {
    z-index: 1;
    max-width: 100%;
    padding: 0 6px;
    color: var(--quiet);
    font-size: 12px;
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
    height: 34%;
  }
  polyline {
    fill: none;
    stroke: var(--own, var(--accent));
    stroke-width: 1.5;
    opacity: 0.55;
    vector-effect: non-scaling-stroke;
  }
</style>
