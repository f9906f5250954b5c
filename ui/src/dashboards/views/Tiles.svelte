<!-- Divides a panel into equal tiles, one for each value. Their content can use container query units. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import type { StatValue } from '../data/values';
  import { bestColumns } from './fit';

  interface Props {
    stats: StatValue[];
    /** Grafana's option: `horizontal` tiles lie below each other, `vertical` ones side by side. */
    orientation: unknown;
    /** The best ratio of a tile's width to its height. */
    aspect: number;
    tile: Snippet<[StatValue]>;
  }

  let { stats, orientation, aspect, tile }: Props = $props();

  const TILES_MAX = 100;

  let width = $state(0);
  let height = $state(0);
  const count = $derived(Math.min(TILES_MAX, stats.length));
  const columns = $derived(
    { horizontal: 1, vertical: count }[String(orientation)] ?? bestColumns(count, width, height, aspect),
  );
</script>

<div class="tiles" style:--columns={columns} bind:offsetWidth={width} bind:offsetHeight={height}>
  {#each stats.slice(0, count) as stat, index (index)}<div class="tile">{@render tile(stat)}</div>{/each}
  {#if stats.length > count}<span class="quiet">and {stats.length - count} more</span>{/if}
</div>

<style>
  .tiles {
    display: grid;
    grid-template-columns: repeat(var(--columns), minmax(24px, 1fr));
    grid-auto-rows: minmax(18px, 1fr);
    gap: 3px;
    height: 100%;
    overflow: auto;
  }

  .tile {
    container-type: size;
  }
</style>
