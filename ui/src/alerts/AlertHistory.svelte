<!-- History tab: alert events in the selected time range. -->
<script lang="ts">
  import { get, describeError } from '../api/client';
  import { seriesName } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import { matchesFilter } from '../components/filter';
  import LabelTags from '../components/LabelTags.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { localTime, time } from '../time.svelte';
  import type { HistoryEvent } from './alerts';

  const EVENT_TAGS: Record<string, [string, string]> = {
    pending: ['pending', 'warn'],
    cleared: ['cleared', ''],
    firing: ['firing', 'bad'],
    resolved: ['resolved', 'good'],
    notified: ['notified', 'accent'],
    notification_failed: ['notification failed', 'bad'],
    silenced: ['silenced', ''],
    silence_ended: ['silence expired', ''],
    acknowledged: ['acknowledged', 'accent'],
  };
  const ROWS_MAX = 500;
  let filter = $state('');
  const request = $derived(get<{ events: HistoryEvent[] }>('api/v1/alerts/history', { ...time.range }));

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
  {const events = $derived(filterEvents(data.events))}
  {#if events.length}
    <ScrollArea label="Events" isCard>
      <table>
        <thead><tr><th>Time</th><th>Event</th><th>Alert</th><th>Detail</th></tr></thead>
        <tbody>
          {#each events.slice(0, ROWS_MAX) as { time, event, labels, by, detail }, index (index)}
            {const [tagText, colour] = $derived(EVENT_TAGS[event] ?? [event, ''])}
            <tr>
              <td class="mono when">{localTime(Date.parse(time) / 1000)}</td>
              <td><span class="tag {colour}">{tagText}</span></td>
              <td><b>{labels.alertname ?? ''}</b> <LabelTags {labels} without={['alertname']} /></td>
              <td>
                {detail}{#if by}<div class="quiet">by {by}</div>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </ScrollArea>
    {#if events.length > ROWS_MAX}<p class="quiet">
        and {events.length - ROWS_MAX} more. Narrow the time range or use the filter.
      </p>{/if}
  {:else}<Notice>No alert events in this time range.</Notice>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  .when {
    white-space: nowrap;
  }
</style>
