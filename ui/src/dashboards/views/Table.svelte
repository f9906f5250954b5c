<!-- Table panel. Clicking a column header sorts the rows. -->
<script lang="ts">
  import type { PanelData } from '../data/data';
  import { customOf, displayValue, fractionOf } from '../data/fields';
  import { type Field, type Frame, lengthOf, titleOf } from '../data/frames';
  import { asList, asNumber, asObject, type PanelJson } from '../model/grafana';
  import { dataLink } from '../model/links';
  import type { VariableValues } from '../model/variables';

  let { data, panel, values }: { data: PanelData; panel: PanelJson; values: VariableValues } = $props();

  const ROWS_MAX = 500;
  let order = $state.raw<{ column: number; isDescending: boolean }>();
  let selected = $state(0);

  /** Time series frames are combined into one table, with the last value of each series. */
  const tables = $derived.by((): Frame[] => {
    const frames = data.frames.filter(lengthOf);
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

  const alignmentOf = (field: Field) => {
    const align = String(customOf(field).align ?? 'auto');
    return align === 'auto' ? undefined : align;
  };
  const widthOf = (field: Field) => {
    const width = asNumber(customOf(field).width) ?? asNumber(customOf(field).minWidth);
    return width ? `${width}px` : undefined;
  };
</script>

{#if tables.length > 1}
  <select bind:value={selected} aria-label="Table">
    {#each tables as { refId }, index (index)}<option value={index}>{refId}</option>{/each}
  </select>
{/if}
<!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
<div class="frame" tabindex="0" role="group" aria-label={panel.title || 'Table'}>
  <table>
    <thead class={{ hidden: panel.options?.showHeader === false }}>
      <tr>
        {#each fields as field, column (column)}
          {const sort = $derived(order ?? defaultOrder)}
          <th
            class={{ number: field.kind === 'number' }}
            style:text-align={alignmentOf(field)}
            style:width={widthOf(field)}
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
            {const value = $derived(field.values[row] ?? null)}
            {const link = $derived(dataLink(field, value, values, frame && { frame, index: row }))}
            <td
              class={[
                {
                  number: field.kind === 'number',
                  filled: modeOf(field).startsWith('color-background') && display.colour,
                  coloured: modeOf(field) === 'color-text' && display.colour,
                  gauge: /gauge|basic/.test(modeOf(field)) && typeof value === 'number',
                  wrapped: customOf(field).wrapText,
                },
              ]}
              style:--own={display.colour ?? 'var(--accent)'}
              style:--share="{fractionOf(asNumber(value) ?? null, field) * 100}%"
              style:text-align={alignmentOf(field)}
            >
              {#if link}<a href={link.href} target={link.target} title={link.title}>
                  {display.text}
                </a>{:else}{display.text}{/if}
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
    position: relative;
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
  .wrapped {
    white-space: normal;
  }

  .gauge {
    background: linear-gradient(
      to right,
      color-mix(in srgb, var(--own) 35%, transparent) var(--share),
      transparent 0
    );
  }

  .coloured {
    color: color-mix(in srgb, var(--own) 75%, var(--text));
    font-weight: 650;
  }
  .filled {
    background: color-mix(in srgb, var(--own) 22%, var(--surface));
  }
</style>
