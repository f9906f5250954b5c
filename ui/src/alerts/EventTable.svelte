<!-- Table of events from the alert history. -->
<script lang="ts">
  import type { HistoryEvent } from '#api';
  import LabelTags from '../components/LabelTags.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { localTime } from '../time.svelte';
  import { alertLink } from './link';

  let {
    events,
    label,
    hasAlerts = false,
  }: { events: HistoryEvent[]; label: string; hasAlerts?: boolean } = $props();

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
    unacknowledged: ['unacknowledged', ''],
  };
  /** The events whose labels are those of one alert. */
  const OF_RULES = ['pending', 'cleared', 'firing', 'resolved'];
</script>

<ScrollArea {label} isCard>
  <table>
    <thead>
      <tr>
        <th>Time</th><th>Event</th>{#if hasAlerts}<th>Alert</th>{/if}<th>Detail</th>
      </tr>
    </thead>
    <tbody>
      {#each events as { time, event, labels, matchers, by, detail }, index (index)}
        {const [tagText, colour] = $derived(EVENT_TAGS[event] ?? [event, ''])}
        {const seconds = $derived(Math.floor(Date.parse(time) / 1000))}
        <tr>
          <td class="mono when">{localTime(seconds)}</td>
          <td><span class="tag {colour}">{tagText}</span></td>
          {#if hasAlerts && matchers?.length}<td class="mono">{matchers.join(', ')}</td>
          {:else if hasAlerts}
            <td>
              {#if OF_RULES.includes(event)}
                <a href={alertLink(labels, { start: String(seconds) })}><b>{labels.alertname}</b></a>
              {:else}<b>{labels.alertname ?? ''}</b>{/if}
              <LabelTags {labels} without={['alertname']} />
            </td>
          {/if}
          <td class="detail">
            {detail}{#if by}<div class="quiet">by {by}</div>{/if}
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</ScrollArea>

<style>
  .when {
    white-space: nowrap;
  }
  .detail {
    overflow-wrap: anywhere;
  }
</style>
