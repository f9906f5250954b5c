<!-- History tab: alert events in the selected time range. -->
<script lang="ts">
  import type { History, HistoryEvent } from '#api';
  import { get, describeError } from '../api/client';
  import { seriesName } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import { matchesFilter } from '../components/filter';
  import Notice from '../components/Notice.svelte';
  import { time } from '../time.svelte';
  import EventTable from './EventTable.svelte';

  const ROWS_MAX = 500;
  let filter = $state('');
  const request = $derived(get<History>('api/v1/alerts/history', { ...time.range }));

  function filterEvents(events: HistoryEvent[]): HistoryEvent[] {
    return events.filter(({ event, labels, by, detail }) =>
      matchesFilter(`${event} ${seriesName(labels)} ${by} ${detail}`, filter),
    );
  }
</script>

{#await request}
  <Loading />
{:then { data, warnings }}
  <div class="row"><input bind:value={filter} placeholder="Filter" aria-label="Filter the history" /></div>
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if data.isTruncated}<Notice kind="warn">
      The oldest events are left out. Narrow the time range.
    </Notice>{/if}
  {const events = $derived(filterEvents(data.events))}
  {#if events.length}
    <EventTable label="Events" events={events.slice(0, ROWS_MAX)} hasAlerts />
    {#if events.length > ROWS_MAX}<p class="quiet">
        and {events.length - ROWS_MAX} more. Narrow the time range or use the filter.
      </p>{/if}
  {:else if data.events.length}<Notice>No event in this time range matches the filter.</Notice>
  {:else}<Notice>No alert events in this time range.</Notice>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}
