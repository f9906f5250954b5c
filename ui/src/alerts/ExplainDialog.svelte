<!-- Why an alert fired or not: each evaluation of its rule, with its reason. Equal ones in a row are one line. -->
<script lang="ts">
  import { get, reason } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { localTime, time } from '../time.svelte';
  import type { Group } from './alerts';

  let { group, rule, onclose }: { group: Group; rule: string; onclose: () => void } = $props();

  interface Slot {
    slot: number;
    series: string;
    state: string;
    value: string;
    reason: string;
  }
  const STATES: Record<string, string> = { firing: 'bad', pending: 'warn', resolved: 'good' };
  /** The server evaluates the rule again for each moment, so a long range takes long. */
  const SECONDS_MAX = 3 * 3600;

  // The list behind this window renews its objects. Only other names may begin the evaluation again.
  const namespace = $derived(group.file);
  const groupName = $derived(group.name);
  const ruleName = $derived(rule);

  const slots = $derived.by(async () => {
    const { end, start } = time.range;
    const parameters = {
      namespace,
      group: groupName,
      rule: ruleName,
      start: Math.max(start, end - SECONDS_MAX),
      end,
    };
    const { data } = await get<{ slots: Slot[] }>('api/v1/alerts/why', parameters);
    return joined(data.slots);
  });

  function joined(slots: Slot[]): (Slot & { until: number })[] {
    const lines: (Slot & { until: number })[] = [];
    for (const slot of slots.toSorted((a, b) => a.series.localeCompare(b.series) || a.slot - b.slot)) {
      const last = lines.at(-1);
      const isSame = last && last.series === slot.series && last.state === slot.state;
      if (isSame && slot.state === 'inactive') last.until = slot.slot;
      else lines.push({ ...slot, until: slot.slot });
    }
    return lines.sort((a, b) => b.slot - a.slot);
  }
  const clock = (ms: number) => localTime(ms / 1000).slice(11);
</script>

<Dialog title="Why {rule} fired, or not" isWide {onclose}>
  {#await slots}
    <p class="quiet">Evaluating the rule again …</p>
  {:then lines}
    <div class="scroll lines">
      <table>
        <thead><tr><th>Time</th><th>State</th><th>Series</th><th>Reason</th></tr></thead>
        <tbody>
          {#each lines as line (`${line.series} ${line.slot}`)}
            <tr>
              <td class="mono">
                {clock(line.slot)}{line.until > line.slot ? ` to ${clock(line.until)}` : ''}
              </td>
              <td><span class="tag {STATES[line.state] ?? ''}">{line.state}</span></td>
              <td class="mono">{line.series}</td>
              <td>{line.reason}</td>
            </tr>
          {:else}<tr><td colspan="4">The rule had no series to look at in this time.</td></tr>{/each}
        </tbody>
      </table>
    </div>
  {:catch error}
    <Notice kind="bad">{reason(error)}</Notice>
  {/await}
</Dialog>

<style>
  .lines {
    max-height: 65vh;
  }
</style>
