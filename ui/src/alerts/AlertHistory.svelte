<script lang="ts">
  import { get, reason } from '../api/client';
  import { nameOf } from '../charts/series';
  import { holds } from '../components/filter';
  import LabelTags from '../components/LabelTags.svelte';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { localTime, time } from '../time.svelte';
  import type { HistoryEvent } from './alerts';

  const WORDS: Record<string, [string, string]> = {
    pending: ['pending', 'warn'],
    cleared: ['cleared', ''],
    firing: ['firing', 'bad'],
    resolved: ['resolved', 'good'],
    notified: ['notified', 'accent'],
    notification_failed: ['notification failed', 'bad'],
    silenced: ['silenced', ''],
    silence_ended: ['silence ended', ''],
    acknowledged: ['acknowledged', 'accent'],
  };
  const SHOWN = 500;
  let filter = $state('');
  const found = $derived(get<{ events: HistoryEvent[] }>('api/v1/alerts/history', { ...time.range }));

  function shown(events: HistoryEvent[]): HistoryEvent[] {
    return events.filter(({ event, labels, by, detail }) =>
      holds(`${event} ${nameOf(labels)} ${by} ${detail}`, filter),
    );
  }
</script>

{#await found}
  <p class="quiet">…</p>
{:then { data, warnings }}
  <div class="row"><input bind:value={filter} placeholder="Filter" aria-label="Filter the history" /></div>
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {const events = $derived(shown(data.events))}
  {#if events.length}
    <Wide label="Events" isCard>
      <table>
        <thead><tr><th>Time</th><th>Event</th><th>Alert</th><th>Detail</th></tr></thead>
        <tbody>
          {#each events.slice(0, SHOWN) as { time, event, labels, by, detail }, index (index)}
            {const [word, colour] = $derived(WORDS[event] ?? [event, ''])}
            <tr>
              <td class="mono when">{localTime(Date.parse(time) / 1000)}</td>
              <td><span class="tag {colour}">{word}</span></td>
              <td><b>{labels.alertname ?? ''}</b> <LabelTags {labels} without={['alertname']} /></td>
              <td>
                {detail}{#if by}<div class="quiet">by {by}</div>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Wide>
    {#if events.length > SHOWN}<p class="quiet">
        and {events.length - SHOWN} more: choose a shorter time, or a filter
      </p>{/if}
  {:else}<Notice>Nothing happened in this time.</Notice>{/if}
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
{/await}

<style>
  .when {
    white-space: nowrap;
  }
</style>
