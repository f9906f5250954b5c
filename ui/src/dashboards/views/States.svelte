<!-- State timeline panel. -->
<script lang="ts">
  import { colourOf } from '../../charts/colours';
  import StateTimeline, { spansOf, type TimelineRow } from '../../charts/StateTimeline.svelte';
  import type { PanelData } from '../data/data';
  import { displayValue } from '../data/fields';
  import { titleOf } from '../data/frames';

  let { data }: { data: PanelData } = $props();

  const rows = $derived(
    data.frames.flatMap(({ fields }): TimelineRow[] => {
      const times = (fields.find(({ kind }) => kind === 'time')?.values ?? []) as number[];
      return fields
        .filter(({ kind }) => kind === 'number')
        .map((field) => {
          const state = (value: number) => {
            const { text, colour } = displayValue(value, field);
            return { text, colour: colour ?? colourOf(Math.abs(Math.round(value))) };
          };
          return { name: titleOf(field), spans: spansOf(times, field.values as (number | null)[], state) };
        });
    }),
  );
</script>

<div class="states"><StateTimeline {rows} range={data.range} /></div>

<style>
  .states {
    height: 100%;
    overflow: auto;
  }
</style>
