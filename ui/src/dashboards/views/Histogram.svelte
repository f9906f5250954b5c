<!-- Histogram panel: shows the distribution of values. -->
<script lang="ts">
  import { formatNumber, formatValue } from '../../charts/units';
  import { heatmapFromValues, type PanelData } from '../data/data';
  import { asObject, type PanelJson } from '../model/grafana';

  let { data, panel }: { data: PanelData; panel: PanelJson } = $props();

  const bars = $derived.by(() => {
    const values = data.frames.flatMap(({ fields }) =>
      fields.filter(({ kind }) => kind === 'number').flatMap(({ values }) => values as (number | null)[]),
    );
    const { bounds, counts } = heatmapFromValues(
      [0],
      values.map((value) => [value]),
    );
    return bounds.map((bound, index) => ({ bound, count: counts[index]?.[0] ?? 0 }));
  });
  const countMax = $derived(Math.max(1, ...bars.map(({ count }) => count)));
  const unit = $derived(String(asObject(panel.fieldConfig?.defaults).unit ?? ''));
</script>

<ul>
  {#each bars as { bound, count } (bound)}
    {const description = $derived(`up to ${formatValue(bound, unit)}: ${formatNumber(count)}`)}
    <li title={description}>
      <i style:height="{(count / countMax) * 100}%"></i><span class="hidden">{description}</span>
    </li>
  {/each}
</ul>
<div class="row spread quiet ends">
  {#if bars.length}<span>{formatValue(bars[0]?.bound ?? 0, unit)}</span><span>
      {formatValue(bars.at(-1)?.bound ?? 0, unit)}
    </span>{/if}
</div>

<style>
  ul {
    display: flex;
    gap: 2px;
    align-items: end;
    height: calc(100% - 20px);
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    display: flex;
    flex: 1;
    align-items: end;
    height: 100%;
  }
  i {
    display: block;
    width: 100%;
    min-height: 1px;
    border-radius: 3px 3px 0 0;
    background: var(--accent);
  }
  .ends {
    font-size: 12px;
  }
</style>
