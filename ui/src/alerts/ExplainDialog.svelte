<!--
  Dialog that explains why an alert did or did not fire. It lists each evaluation of the rule with its reason,
  and merges consecutive inactive evaluations into one row.
-->
<script lang="ts">
  import { get, describeError } from '../api/client';
  import { asCards } from '../components/cards';
  import Loading from '../components/Loading.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { localTime, time } from '../time.svelte';
  import type { RuleGroup } from './alerts';

  let { group, rule, onclose }: { group: RuleGroup; rule: string; onclose: () => void } = $props();

  interface Evaluation {
    /** Evaluation timestamp in milliseconds. */
    slot: number;
    series: string;
    state: string;
    value: string;
    reason: string;
  }
  const STATE_CLASSES: Record<string, string> = { firing: 'bad', pending: 'warn', resolved: 'good' };
  /** Limit on the explained time range. The server repeats every evaluation, so a long range is slow. */
  const SECONDS_MAX = 3 * 3600;

  // The list behind this dialog replaces its objects on refresh. Depend only on the names, so that a refresh
  // does not repeat the request.
  const namespace = $derived(group.file);
  const groupName = $derived(group.name);
  const ruleName = $derived(rule);

  const request = $derived.by(async () => {
    const { end, start } = time.range;
    const parameters = {
      namespace,
      group: groupName,
      rule: ruleName,
      start: Math.max(start, end - SECONDS_MAX),
      end,
    };
    const { data } = await get<{ slots: Evaluation[] }>('api/v1/alerts/why', parameters);
    return mergeInactive(data.slots);
  });

  function mergeInactive(evaluations: Evaluation[]): (Evaluation & { until: number })[] {
    const rows: (Evaluation & { until: number })[] = [];
    for (const evaluation of evaluations.toSorted(
      (a, b) => a.series.localeCompare(b.series) || a.slot - b.slot,
    )) {
      const last = rows.at(-1);
      const isSame = last && last.series === evaluation.series && last.state === evaluation.state;
      if (isSame && evaluation.state === 'inactive') last.until = evaluation.slot;
      else rows.push({ ...evaluation, until: evaluation.slot });
    }
    return rows.sort((a, b) => b.slot - a.slot);
  }
  const formatClock = (ms: number) => localTime(ms / 1000).slice(11);
</script>

<Dialog title="Evaluations of {rule}" isWide {onclose}>
  {#await request}
    <Loading text="Re-evaluating the rule" />
  {:then rows}
    <div class="scroll lines" {@attach asCards}>
      <table>
        <thead><tr><th>Time</th><th>State</th><th>Series</th><th>Reason</th></tr></thead>
        <tbody>
          {#each rows as row (`${row.series} ${row.slot}`)}
            <tr>
              <td class="mono">
                {formatClock(row.slot)}{row.until > row.slot ? ` to ${formatClock(row.until)}` : ''}
              </td>
              <td><span class="tag {STATE_CLASSES[row.state] ?? ''}">{row.state}</span></td>
              <td class="mono">{row.series}</td>
              <td>{row.reason}</td>
            </tr>
          {:else}<tr><td colspan="4">The rule matched no series in this time range.</td></tr>{/each}
        </tbody>
      </table>
    </div>
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
</Dialog>

<style>
  .lines {
    max-height: 65vh;
  }
</style>
