<!-- Report tab: the tenant's usage and SLO attainment in a calendar month, laid out for printing. -->
<script lang="ts">
  import Printer from '@lucide/svelte/icons/printer';
  import { describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { route, updateQuery } from '../router.svelte';
  import type { TimeRange } from '../time.svelte';
  import { selectTimeZone, timeZone } from '../zone.svelte';
  import { formatMonth, monthRange, recentMonths } from './month';
  import SloReport from './SloReport.svelte';
  import { fetchTotals } from './usage';
  import UsageTable from './UsageTable.svelte';

  const MONTHS = 25;
  const now = Math.floor(Date.now() / 1000);
  // As in `saturnctl`, a report does not depend on the place of its reader unless a zone is selected.
  const zone = $derived(timeZone() || 'UTC');
  const months = $derived(recentMonths(MONTHS, now, zone));
  const month = $derived(route.query.get('month') ?? months[1] ?? '');
  const range = $derived(monthRange(month, now, zone));

  async function fetchReport(range: TimeRange) {
    const total = await fetchTotals(range);
    const label = total.data[0]?.usageLabel;
    const groups = label ? await fetchTotals(range, label) : undefined;
    const warnings = new Set([...total.warnings, ...(groups?.warnings ?? [])]);
    return { total: total.data, label, groups: groups?.data ?? [], warnings };
  }
</script>

<div class="row unprinted">
  <label>
    Month
    <select value={month} onchange={(event) => updateQuery({ month: event.currentTarget.value })}>
      {#each new Set(range ? [...months, month] : months) as option (option)}
        <option value={option}>{formatMonth(option)}</option>
      {/each}
    </select>
  </label>
  <label>
    Time zone
    <select value={zone} onchange={(event) => selectTimeZone(event.currentTarget.value)}>
      {#each new Set(['UTC', zone, ...Intl.supportedValuesOf('timeZone')]) as name (name)}<option>
          {name}
        </option>{/each}
    </select>
  </label>
  <button onclick={() => print()}><Printer size={16} /> Print</button>
</div>
{#if range}
  <p>
    <b>{formatMonth(month)}</b>{range.end === now ? ', until now' : ''}, in the time zone {zone}
  </p>
  {#await fetchReport(range)}
    <Loading />
  {:then { total, label, groups, warnings }}
    {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
    {#if total.length}
      <UsageTable title="Usage" rows={total} />
    {:else}
      <Notice>No usage is recorded for this month.</Notice>
    {/if}
    {#if groups.length}<UsageTable title="Usage by {label}" rows={groups} />{/if}
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
  <SloReport {range} />
{:else}
  <Notice kind="bad">The month {month} is invalid or has not begun. Select another.</Notice>
{/if}
