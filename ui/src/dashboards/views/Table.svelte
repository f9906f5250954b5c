<!-- Table panel. Clicking a column header sorts the rows. -->
<script lang="ts">
  import type { PanelData } from '../data/data';
  import { customOf, displayValue } from '../data/fields';
  import { type Field, type Frame, lengthOf, titleOf } from '../data/frames';
  import { asList, asObject, type PanelJson } from '../model/grafana';
  import { interpolate, type VariableValues } from '../model/variables';

  let { data, panel, values }: { data: PanelData; panel: PanelJson; values: VariableValues } = $props();

  const ROWS_MAX = 500;
  let order = $state.raw<{ column: number; isDescending: boolean }>();
  let selected = $state(0);

  /** Time series frames are combined into one table, with the last value of each series. */
  const tables = $derived.by((): Frame[] => {
    const { frames } = data;
    if (frames.length < 2 || frames.some(({ fields }) => fields.some(({ kind }) => kind === 'text')))
      return frames;
    const numbers = frames.flatMap(({ fields }) => fields.filter(({ kind }) => kind === 'number'));
    const names: Field = { name: 'Series', kind: 'text', labels: {}, values: numbers.map(titleOf) };
    const last: Field = {
      ...numbers[0]!,
      name: 'Value',
      display: undefined,
      labels: {},
      values: numbers.map(({ values }) => values.at(-1) ?? null),
    };
    return [{ refId: 'last', fields: [names, last] }];
  });
  const frame = $derived(tables[Math.min(selected, tables.length - 1)]);
  const fields = $derived(
    frame?.fields.filter((field) => !customOf(field).hidden && !asObject(customOf(field).hideFrom).viz) ?? [],
  );
  const defaultOrder = $derived.by(() => {
    const [first] = asList(asObject(panel.options).sortBy as { displayName: string; desc?: boolean }[]);
    const column = fields.findIndex((field) => titleOf(field) === first?.displayName);
    return column >= 0 ? { column, isDescending: Boolean(first?.desc) } : undefined;
  });
  const rows = $derived.by(() => {
    const all = Array.from({ length: frame ? lengthOf(frame) : 0 }, (_, row) => row);
    const sort = order ?? defaultOrder;
    const field = sort && fields[sort.column];
    if (!field) return all;
    const compare = (a: unknown, b: unknown) =>
      typeof a === 'number' && typeof b === 'number'
        ? a - b
        : String(a ?? '').localeCompare(String(b ?? ''), 'en', { numeric: true });
    all.sort((a, b) => compare(field.values[a], field.values[b]) * (sort.isDescending ? -1 : 1));
    return all;
  });
  /** Returns the cell display mode, such as `color-text` or `color-background`. */
  const modeOf = (field: Field) => {
    const { cellOptions, displayMode } = customOf(field);
    return String(asObject(cellOptions).type ?? displayMode ?? '');
  };

  /** Returns the data link of a cell, with the values of its row filled in. */
  function linkOf(field: Field, row: number): string | undefined {
    const [link] = asList(field.config?.links as { url?: string }[]);
    if (!link?.url || !frame) return undefined;
    const cell = (name: string) =>
      String(frame.fields.find((other) => other.name === name || titleOf(other) === name)?.values[row] ?? '');
    const text = link.url
      .replace(
        /\$\{__value\.(text|raw|numeric)\}|\$\{__cell\}|\$__cell\b/g,
        encodeURIComponent(String(field.values[row] ?? '')),
      )
      .replace(/\$\{__data\.fields(?:\.([\w-]+)|\["?(.+?)"?\])\}/g, (_, plain?: string, quoted?: string) =>
        encodeURIComponent(cell(plain ?? quoted ?? '')),
      )
      .replace(/\$\{__url_time_range\}|\$\{__all_variables\}/g, '');
    const url = interpolate(text, values, 'queryparam');
    const dashboard = /^\/?d\/([^/?]+)(?:\/[^?]*)?\??(.*)$/.exec(url);
    if (dashboard) return `#/dashboards/${dashboard[1]}?${dashboard[2]}`;
    return /^https?:\/\//.test(url) ? url : undefined;
  }
</script>

{#if tables.length > 1}
  <select bind:value={selected} aria-label="Table">
    {#each tables as { refId }, index (index)}<option value={index}>{refId}</option>{/each}
  </select>
{/if}
<!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
<div class="frame" tabindex="0" role="group" aria-label={panel.title || 'Table'}>
  <table>
    <thead>
      <tr>
        {#each fields as field, column (column)}
          {const sort = $derived(order ?? defaultOrder)}
          <th
            class={{ number: field.kind === 'number' }}
            aria-sort={sort?.column === column ? (sort.isDescending ? 'descending' : 'ascending') : undefined}
          >
            <button
              class="plain small"
              onclick={() =>
                (order = { column, isDescending: sort?.column === column && !sort.isDescending })}
            >
              {titleOf(field)}
            </button>
          </th>
        {/each}
      </tr>
    </thead>
    <tbody>
      {#each rows.slice(0, ROWS_MAX) as row (row)}
        <tr>
          {#each fields as field, column (column)}
            {const display = $derived(displayValue(field.values[row] ?? null, field))}
            {const href = $derived(linkOf(field, row))}
            <td
              class={[
                {
                  number: field.kind === 'number',
                  filled: modeOf(field).startsWith('color-background') && display.colour,
                  coloured: modeOf(field).startsWith('color-') && display.colour,
                },
              ]}
              style:--own={display.colour}
            >
              {#if href}<a {href}>{display.text}</a>{:else}{display.text}{/if}
            </td>
          {/each}
        </tr>
      {/each}
    </tbody>
  </table>
  {#if rows.length > ROWS_MAX}<p class="quiet">and {rows.length - ROWS_MAX} more rows</p>{/if}
</div>

<style>
  .frame {
    height: 100%;
    overflow: auto;
  }
  th {
    position: sticky;
    top: 0;
    padding: 0;
    background: var(--surface);
  }
  th button {
    color: var(--quiet);
  }
  td {
    padding: 4px 8px;
    font-size: 12.5px;
    white-space: nowrap;
  }
  .coloured {
    font-weight: 650;
  }
  .filled {
    background: color-mix(in srgb, var(--own) 22%, var(--surface));
  }
</style>
