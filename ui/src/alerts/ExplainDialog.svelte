<!--
  Dialog that explains why an alert did or did not fire. It lists each evaluation of the rule with its reason,
  and merges consecutive inactive evaluations into one row.
-->
<script lang="ts">
  import type { Explanation, Explanations } from '#api';
  import { get, describeError } from '../api/client';
  import { asCards } from '../components/cards';
  import Loading from '../components/Loading.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { localTime, time } from '../time.svelte';
  import { type RuleName, STATE_CLASSES } from './alerts';

  let { rule, onclose }: { rule: RuleName; onclose: () => void } = $props();

  /** Limit on the explained time range. The server repeats every evaluation, so a long range is slow. */
  const SECONDS_MAX = 3 * 3600;

  // The page behind this dialog refreshes its objects and its time. That must not repeat the request.
  // svelte-ignore state_referenced_locally
  const { namespace, group, index, name } = rule;
  const { start } = time.range;
  // The page may have been open for a while.
  const end = time.to === 'now' ? Date.now() / 1000 : time.range.end;
  const request = load();

  async function load() {
    const parameters = {
      namespace,
      group,
      index,
      rule: name,
      start: Math.max(start, end - SECONDS_MAX),
      end,
    };
    const { data } = await get<Explanations>('api/v1/alerts/why', parameters);
    return { rows: mergeInactive(data.slots), storedMs: data.storedMs };
  }

  function mergeInactive(evaluations: Explanation[]): (Explanation & { until: number })[] {
    const rows: (Explanation & { until: number })[] = [];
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

<Dialog title="Evaluations of {name}" isWide {onclose}>
  {#await request}
    <Loading text="Re-evaluating the rule" />
  {:then { rows, storedMs }}
    <p class="quiet">
      The rule was evaluated again on the stored samples of {end - start > SECONDS_MAX
        ? 'the last 3 hours of'
        : ''}
      the time range. Its group was last saved at {localTime(storedMs / 1000)}, so earlier rows show what it
      would have done. The History tab has what happened.
    </p>
    <!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
    <div class="scroll lines" role="group" aria-label="Evaluations" tabindex="0" {@attach asCards}>
      <table>
        <thead><tr><th>Time</th><th>State</th><th>Series</th><th>Reason</th></tr></thead>
        <tbody>
          {#each rows as row (`${row.series} ${row.slot}`)}
            <tr>
              <td class="mono">
                {formatClock(row.slot)}{row.until > row.slot ? ` to ${formatClock(row.until)}` : ''}
              </td>
              <td>
                {#if row.until < storedMs}<span class="tag">would be {row.state}</span>
                {:else}<span class="tag {STATE_CLASSES[row.state] ?? ''}">{row.state}</span>{/if}
              </td>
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
