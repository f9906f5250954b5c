<!-- Table of the usage of all tenants in the selected time range. -->
<script lang="ts">
  import type { UsageReport } from '#api';
  import { describeError } from '../api/client';
  import { stepFor } from '../api/query';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';
  import { time } from '../time.svelte';
  import { sumRejections, formatRejections, STEP_MIN, fetchUsage } from './usage';

  const STEPS = 20;

  /** Aggregates the steps of each tenant: counters are summed, and series and hosts take their maximum. */
  function aggregateByTenant(all: UsageReport[]): UsageReport[] {
    const sums = new Map<string, UsageReport>();
    for (const usage of all) {
      const sum = sums.get(usage.tenant);
      if (!sum) {
        sums.set(usage.tenant, { ...usage });
        continue;
      }
      sum.samples += usage.samples;
      sum.queries += usage.queries;
      sum.readSamples += usage.readSamples;
      sum.series = Math.max(sum.series, usage.series);
      sum.hosts = Math.max(sum.hosts, usage.hosts);
      sum.refused = sumRejections([sum, usage]);
    }
    return [...sums.values()].sort((a, b) => b.samples - a.samples);
  }

  const request = $derived.by(() => {
    const range = time.range;
    const step = Math.max(STEP_MIN, stepFor(range, STEPS));
    return fetchUsage('api/v1/status/usage', range, step).then(({ data }) => aggregateByTenant(data));
  });
</script>

<p class="quiet">
  <a href={link('tenants/rejections', { scope: 'all' })}>Rejections</a> also lists invalid samples and denied keys.
</p>
{#await request}
  <Loading />
{:then all}
  <ScrollArea label="All tenants" isCard>
    <table>
      <thead>
        <tr>
          <th>Tenant</th><th class="number">Samples</th><th class="number">Series</th><th class="number">
            Hosts
          </th><th class="number">Queries</th><th class="number">Samples read</th><th>Rejected by limit</th>
        </tr>
      </thead>
      <tbody>
        {#each all as { tenant, samples, series, hosts, queries, readSamples, refused } (tenant)}
          <tr>
            <td><a href={link('tenants', { ...time.parameters, tenant })}>{tenant}</a></td>
            <td class="number">{formatValue(samples)}</td>
            <td class="number">{formatValue(series)}</td>
            <td class="number">{hosts}</td>
            <td class="number">{formatValue(queries)}</td>
            <td class="number">{formatValue(readSamples)}</td>
            <td>
              {#each Object.entries(refused) as [limit, count] (limit)}<span class="tag warn">
                  {limit}: {formatRejections(count)}
                </span>
              {/each}
            </td>
          </tr>
        {:else}<tr><td colspan="7">No tenant activity in this time range.</td></tr>{/each}
      </tbody>
    </table>
  </ScrollArea>
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}
