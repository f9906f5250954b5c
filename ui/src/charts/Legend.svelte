<!-- Graph legend with summary values. It is also the graph's text alternative for screen readers. -->
<script lang="ts" module>
  /** A summary value, such as the mean, of each series. */
  export interface Summary {
    title: string;
    values: (number | null | undefined)[];
  }

  export interface LegendOptions {
    kind: 'table' | 'list' | 'none';
    isRight?: boolean;
    /** Width in pixels of a legend at the right. */
    width?: number;
    /** By default: the minimum, mean, maximum and last value. */
    summaries?: Summary[];
    /** The title of a summary, or `Name`. */
    sortBy?: string;
    isDescending?: boolean;
  }
</script>

<script lang="ts">
  import { seriesStyle, type GraphOptions } from './options';
  import { summarise, type Columns } from './series';
  import { formatValue } from './units';

  interface Props {
    data: Columns;
    options: GraphOptions;
    legend: LegendOptions;
    isBeside: boolean;
    selected: Set<number>;
    onselect: (index: number, isAdditive: boolean) => void;
  }

  let { data, options, legend, isBeside, selected, onselect }: Props = $props();

  const ROWS_MAX = 100;
  const DEFAULT_SUMMARIES = { min: 'Min', mean: 'Mean', max: 'Max', last: 'Last' } as const;

  const summaries = $derived.by((): Summary[] => {
    if (legend.summaries) return legend.summaries;
    const all = data.columns.slice(0, ROWS_MAX).map(({ values }) => summarise(values));
    return Object.entries(DEFAULT_SUMMARIES).map(([key, title]) => ({
      title,
      values: all.map((summary) => summary?.[key as keyof typeof DEFAULT_SUMMARIES]),
    }));
  });
  const shown = $derived.by(() => {
    const all = data.columns
      .map((column, index) => ({ column, index, style: seriesStyle(options, index) }))
      .filter(({ style }) => !style.isHiddenInLegend);
    const values = summaries.find(({ title }) => title === legend.sortBy)?.values;
    if (values) all.sort((a, b) => (values[a.index] ?? 0) - (values[b.index] ?? 0));
    else if (legend.sortBy === 'Name') all.sort((a, b) => a.column.name.localeCompare(b.column.name));
    else return all;
    return legend.isDescending ? all.reverse() : all;
  });
  const rows = $derived(shown.slice(0, ROWS_MAX));
  type Row = (typeof rows)[number];

  function format({ values }: Summary, { index, style }: Row): string {
    const value = values[index];
    return typeof value === 'number' ? formatValue(value, style.unit ?? options.unit, style.decimals) : '–';
  }
</script>

{#snippet name(row: Row)}
  <button
    class={['plain name', { faded: selected.size ? !selected.has(row.index) : row.style.isHidden }]}
    aria-pressed={selected.has(row.index)}
    title="{row.column.name}&#10;Click to show only this series. Ctrl-click to select several."
    onclick={(event) => onselect(row.index, event.ctrlKey || event.metaKey)}
  >
    <i style:background={row.style.colour}></i><span>{row.column.name}</span>
  </button>
{/snippet}

{#if legend.kind === 'list'}
  <div class={['list', { beside: isBeside }]}>
    {#each rows as row (row.index)}
      <div class="entry">
        {@render name(row)}
        {#each summaries as summary, at (at)}<span class="quiet">
            {summary.title}: {format(summary, row)}
          </span>{/each}
      </div>
    {/each}
    {#if shown.length > rows.length}<span class="quiet">and {shown.length - rows.length} more</span>{/if}
  </div>
{:else}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
  <div class={['table', { beside: isBeside }]} tabindex="0" role="group" aria-label="Series values">
    <table>
      <thead class={{ hidden: !summaries.length }}>
        <tr>
          <th>Series</th>
          {#each summaries as { title }, at (at)}<th class="number">{title}</th>{/each}
        </tr>
      </thead>
      <tbody>
        {#each rows as row (row.index)}
          <tr>
            <td>{@render name(row)}</td>
            {#each summaries as summary, at (at)}<td class="number">{format(summary, row)}</td>{/each}
          </tr>
        {/each}
      </tbody>
    </table>
    {#if shown.length > rows.length}<p class="quiet">and {shown.length - rows.length} more series</p>{/if}
  </div>
{/if}

<style>
  .table,
  .list {
    position: relative;
    flex: 1;
    min-width: 0;
    overflow: auto;
    font-size: 12px;
  }

  /* The names take the width that the values leave. */
  table {
    display: grid;
    grid-template-columns: minmax(80px, 1fr);
    grid-auto-columns: max-content;
  }

  thead,
  tbody,
  tr {
    display: contents;
  }

  thead.hidden {
    display: none;
  }

  th {
    position: sticky;
    grid-row: 1;
    top: 0;
    padding: 2px 6px;
    background: var(--surface);
  }

  td {
    align-self: center;
    padding: 0 6px;
    border: 0;
    white-space: nowrap;
  }

  td:first-child {
    grid-column: 1;
    padding: 0;
  }

  .list {
    display: flex;
    flex-wrap: wrap;
    align-content: start;
    gap: 0 6px;
  }

  .list.beside {
    flex-flow: column;
  }

  .entry {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 0 6px;
    max-width: 100%;
  }

  .name {
    display: flex;
    gap: 7px;
    max-width: 100%;
    min-height: 24px;
    padding: 0 5px;
    font-weight: 400;
  }

  .name span {
    overflow: hidden;
    text-overflow: ellipsis;
  }

  .faded {
    color: var(--quiet);
    text-decoration: line-through;
  }

  i {
    flex: none;
    width: 12px;
    height: 4px;
    border-radius: 2px;
  }

  p {
    padding: 6px 10px;
  }
</style>
