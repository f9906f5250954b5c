<!-- Graph legend with summary values. It is also the graph's text alternative for screen readers. -->
<script lang="ts">
  import { seriesStyle, type GraphOptions } from './options';
  import { summarise, type Columns } from './series';
  import { formatValue } from './units';

  interface Props {
    data: Columns;
    options: GraphOptions;
    kind: 'table' | 'list';
    selected: Set<number>;
    onselect: (index: number, isAdditive: boolean) => void;
  }
  let { data, options, kind, selected, onselect }: Props = $props();

  const ROWS_MAX = 100;
  const shown = $derived(
    data.columns
      .map((column, index) => ({ column, index, style: seriesStyle(options, index) }))
      .filter(({ style }) => !style.isHiddenInLegend),
  );
  const rows = $derived(shown.slice(0, ROWS_MAX));
  const formatCell = (value: number | null | undefined, unit?: string) =>
    value === null || value === undefined ? '–' : formatValue(value, unit ?? options.unit, options.decimals);
</script>

{#snippet name(row: (typeof rows)[number])}
  <button
    class={['plain name', { faded: selected.size > 0 && !selected.has(row.index) }]}
    aria-pressed={selected.has(row.index)}
    title="Show only this series. Ctrl-click to select several."
    onclick={(event) => onselect(row.index, event.ctrlKey || event.metaKey)}
  >
    <i style:background={row.style.colour}></i><span>{row.column.name}</span>
  </button>
{/snippet}

{#if kind === 'list'}
  <div class="list">
    {#each rows as row (row.index)}{@render name(row)}{/each}
    {#if shown.length > rows.length}<span class="quiet">and {shown.length - rows.length} more</span>{/if}
  </div>
{:else}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
  <div class="table" tabindex="0" role="group" aria-label="Series values">
    <table>
      <thead>
        <tr>
          <th>Series</th><th class="number">Min</th><th class="number">Mean</th><th class="number">Max</th><th
            class="number"
          >
            Last
          </th>
        </tr>
      </thead>
      <tbody>
        {#each rows as row (row.index)}
          {const values = $derived(summarise(row.column.values))}
          <tr>
            <td>{@render name(row)}</td>
            <td class="number">{formatCell(values?.min, row.style.unit)}</td>
            <td class="number">{formatCell(values?.mean, row.style.unit)}</td>
            <td class="number">{formatCell(values?.max, row.style.unit)}</td>
            <td class="number">{formatCell(values?.last, row.style.unit)}</td>
          </tr>
        {/each}
      </tbody>
    </table>
    {#if shown.length > rows.length}<p class="quiet">and {shown.length - rows.length} more series</p>{/if}
  </div>
{/if}

<style>
  .table {
    max-height: 230px;
    margin-top: 6px;
    overflow: auto;
  }
  th {
    position: sticky;
    top: 0;
    background: var(--surface);
  }
  td {
    padding: 1px 10px;
    border: 0;
    font-size: 12.5px;
    white-space: nowrap;
  }
  td:first-child {
    width: 100%;
    padding-left: 4px;
  }
  .list {
    display: flex;
    flex-wrap: wrap;
    gap: 0 4px;
    max-height: 66px;
    overflow-y: auto;
    font-size: 12px;
  }
  .name {
    gap: 7px;
    min-height: 24px;
    padding: 0 5px;
    font-weight: 400;
    text-align: left;
    white-space: normal;
    overflow-wrap: anywhere;
  }
  .list .name span {
    max-width: 34ch;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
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
