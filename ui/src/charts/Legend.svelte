<!-- The names of a graph's series with their values. It is also what the graph says to those who do not see it. -->
<script lang="ts">
  import { lookOf, type Look } from './options';
  import { summary, type Columns } from './series';
  import { formatValue } from './units';

  interface Props {
    data: Columns;
    look: Look;
    kind: 'table' | 'list';
    chosen: Set<number>;
    onchoose: (index: number, isMore: boolean) => void;
  }
  let { data, look, kind, chosen, onchoose }: Props = $props();

  const ROWS_MAX = 100;
  const shown = $derived(
    data.columns
      .map((column, index) => ({ column, index, look: lookOf(look, index) }))
      .filter(({ look }) => !look.isHiddenInLegend),
  );
  const rows = $derived(shown.slice(0, ROWS_MAX));
  const text = (value: number | null | undefined, unit?: string) =>
    value === null || value === undefined ? '–' : formatValue(value, unit ?? look.unit, look.decimals);
</script>

{#snippet name(row: (typeof rows)[number])}
  <button
    class={['plain name', { faded: chosen.size > 0 && !chosen.has(row.index) }]}
    aria-pressed={chosen.has(row.index)}
    title="Show only this series. With Ctrl, several."
    onclick={(event) => onchoose(row.index, event.ctrlKey || event.metaKey)}
  >
    <i style:background={row.look.colour}></i><span>{row.column.name}</span>
  </button>
{/snippet}

{#if kind === 'list'}
  <div class="list">
    {#each rows as row (row.index)}{@render name(row)}{/each}
    {#if shown.length > rows.length}<span class="quiet">and {shown.length - rows.length} more</span>{/if}
  </div>
{:else}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (what scrolls must be reached by keyboard) -->
  <div class="table" tabindex="0" role="group" aria-label="Values of the series">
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
          {const values = $derived(summary(row.column.values))}
          <tr>
            <td>{@render name(row)}</td>
            <td class="number">{text(values?.min, row.look.unit)}</td>
            <td class="number">{text(values?.mean, row.look.unit)}</td>
            <td class="number">{text(values?.max, row.look.unit)}</td>
            <td class="number">{text(values?.last, row.look.unit)}</td>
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
