<!-- The attainment of the tenant's SLOs in a period. -->
<script lang="ts">
  import type { SloStatuses } from '#api';
  import { describeError, get } from '../api/client';
  import LabelTags from '../components/LabelTags.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { formatBudget, formatShare, sloPath } from '../services/slos';
  import type { TimeRange } from '../time.svelte';

  let { range }: { range: TimeRange } = $props();
  const response = $derived(get<SloStatuses>('api/v1/slos', { since: range.start, time: range.end }));
</script>

<section class="stack" aria-label="Service level objectives">
  <h2>Service level objectives</h2>
  {#await response}
    <Loading />
  {:then { data: { slos }, warnings }}
    {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
    {#if slos.length}
      <ScrollArea label="Table: service level objectives" isCard>
        <table>
          <thead>
            <tr>
              <th>SLO</th>
              <th class="number">Objective</th>
              <th class="number">Attainment</th>
              <th class="number">Error budget left</th>
              <th class="number">Hours with data</th>
              <th>Result</th>
            </tr>
          </thead>
          <tbody>
            {#each slos as slo (sloPath(slo))}
              {#each slo.series.length ? slo.series : [undefined] as series (series)}
                <tr>
                  <td>{slo.service} / {slo.name} <LabelTags labels={series?.labels ?? {}} /></td>
                  <td class="number">{formatShare(slo.objective, slo)}</td>
                  {#if series}
                    <td class="number">{formatShare(series.attainment, slo)}</td>
                    <td class="number">{formatBudget(series.budgetRemaining)}</td>
                    <td class="number">{formatBudget(series.coverage ?? 0)}</td>
                    <td>{series.attainment >= slo.objective ? 'Met' : 'Missed'}</td>
                  {:else}
                    <td colspan="4">{slo.error ?? 'No events'}</td>
                  {/if}
                </tr>
              {/each}
            {/each}
          </tbody>
        </table>
      </ScrollArea>
    {:else}
      <p class="quiet">The tenant has no SLOs.</p>
    {/if}
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
</section>
