<!-- The usage of a tenant or of its groups in one period, with a download of the same figures. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import type { UsageReport } from '#api';
  import { toCsv } from '../charts/csv';
  import { formatValue } from '../charts/units';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { download } from '../explore/share';

  interface Props {
    title: string;
    rows: UsageReport[];
    /** The content of a further column with the limit of each row. */
    limit?: Snippet<[UsageReport]>;
  }
  let { title, rows, limit }: Props = $props();

  const label = $derived(rows[0]?.group?.label);
  const sorted = $derived(rows.toSorted((a, b) => b.series - a.series));
  const count = (value: number) => value.toLocaleString('en');

  function downloadCsv(): void {
    const names = ['from', 'until', 'tenant', ...(label ? [label] : [])];
    const header = [...names, 'samples', 'peak_series', 'series_hours', 'stored_bytes'];
    const lines = sorted.map(({ from, until, tenant, group, samples, series, seriesHours, storedBytes }) => [
      ...[from, until, tenant, ...(group ? [group.value] : [])],
      ...[samples, series, seriesHours, storedBytes],
    ]);
    download(`${title}.csv`, toCsv([header, ...lines]));
  }
</script>

<section class="stack" aria-label={title}>
  <div class="row spread">
    <h2>{title}</h2>
    <button class="small unprinted" onclick={downloadCsv}>Download CSV</button>
  </div>
  <ScrollArea label="Table: {title}" isCard>
    <table>
      <thead>
        <tr>
          <th>{label ?? 'Tenant'}</th>
          <th class="number">Samples</th>
          <th class="number">Peak series</th>
          <th class="number">Series-hours</th>
          <th class="number">Stored (estimate)</th>
          {#if limit}<th>Series limit</th>{/if}
        </tr>
      </thead>
      <tbody>
        {#each sorted as row (row.group?.value ?? row.tenant)}
          <tr>
            <td class="name">{row.group ? row.group.value || '(none)' : row.tenant}</td>
            <td class="number">{count(row.samples)}</td>
            <td class="number">{count(row.series)}</td>
            <td class="number">{count(row.seriesHours)}</td>
            <td class="number">{formatValue(row.storedBytes, 'bytes')}</td>
            {#if limit}<td>{@render limit(row)}</td>{/if}
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
</section>

<style>
  .name {
    overflow-wrap: anywhere;
  }
</style>
