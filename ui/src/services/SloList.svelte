<!-- SLOs tab: all objectives with their attainment, error budget and burn rate. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import type { SloStatus } from '#api';
  import { describeError } from '../api/client';
  import { matchesFilter } from '../components/filter';
  import LabelTags from '../components/LabelTags.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { hasScope } from '../session.svelte';
  import { poll } from '../time.svelte';
  import SloEditor from './SloEditor.svelte';
  import SloState from './SloState.svelte';
  import {
    budgetClass,
    fetchSlos,
    formatBudget,
    formatBurnRate,
    formatPeriod,
    formatShare,
    sloLink,
  } from './slos';

  const POLL_INTERVAL_MS = 30_000;
  let slos = $state.raw<SloStatus[]>();
  let errorMessage = $state('');
  let filter = $state('');
  let isCreating = $state(false);

  async function refresh(): Promise<void> {
    try {
      [slos, errorMessage] = [await fetchSlos(), ''];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });

  /** An SLO with several series is listed with the one that has the least budget left. */
  const rows = $derived(
    (slos ?? [])
      .filter(({ service, name, description }) => matchesFilter(`${service} ${name} ${description}`, filter))
      .map((slo) => ({
        slo,
        worst: [...slo.series].sort((a, b) => a.budgetRemaining - b.budgetRemaining)[0],
      })),
  );
</script>

<div class="row">
  <input bind:value={filter} placeholder="Filter" aria-label="Filter the SLOs" />
  {#if hasScope('rules')}<button onclick={() => (isCreating = true)}><Plus size={16} /> New SLO</button>{/if}
</div>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if rows.length}
  <ScrollArea label="SLOs" isCard>
    <table>
      <thead>
        <tr>
          <th>SLO</th>
          <th class="number">Objective</th>
          <th class="number">Attainment</th>
          <th class="number">Error budget left</th>
          <th class="number">Burn rate (1h)</th>
          <th>State</th>
        </tr>
      </thead>
      <tbody>
        {#each rows as { slo, worst } (`${slo.service}/${slo.name}`)}
          <tr>
            <td>
              <a href={sloLink(slo, { from: `now-${Math.ceil(slo.periodSeconds / 3600)}h` })}>
                <b>{slo.service} / {slo.name}</b>
              </a>
              <div class="quiet">{slo.description}</div>
              {#if worst && slo.series.length > 1}
                Worst of {slo.series.length}: <LabelTags labels={worst.labels} />
              {/if}
            </td>
            <td class="number">{formatShare(slo.objective, slo)} {formatPeriod(slo)}</td>
            <td class="number">{worst ? formatShare(worst.attainment, slo) : 'No events'}</td>
            <td class="number">
              {#if worst}
                <span class="tag {budgetClass(worst.budgetRemaining)}">
                  {formatBudget(worst.budgetRemaining)}
                </span>
              {/if}
            </td>
            <td class="number">{worst ? formatBurnRate(worst.burnRate) : ''}</td>
            <td><SloState {slo} /></td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
{:else if slos}
  <Notice>
    No SLOs{filter ? ' match the filter' : ' yet'}. Load Sloth, OpenSLO or Pyrra files with
    <code>saturnctl slo load FILE</code>.
  </Notice>
{:else if !errorMessage}<Loading />{/if}
{#if isCreating}<SloEditor onclose={() => ((isCreating = false), void refresh())} />{/if}
