<script lang="ts">
  import { reason } from '../api/client';
  import { stepFor } from '../api/query';
  import { formatValue } from '../charts/units';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';
  import { chooseTenant } from '../session.svelte';
  import { time } from '../time.svelte';
  import { refusedIn, refusedText, STEP_MIN, type Usage, usageOf } from './usage';

  const STEPS = 20;

  /** Counts are added up. What was there at the same time is not. */
  function summed(all: Usage[]): Usage[] {
    const sums = new Map<string, Usage>();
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
      sum.refused = refusedIn([sum, usage]);
    }
    return [...sums.values()].sort((a, b) => b.samples - a.samples);
  }

  const found = $derived.by(() => {
    const range = time.range;
    const step = Math.max(STEP_MIN, stepFor(range, STEPS));
    return usageOf('api/v1/status/usage', range, step).then(({ data }) => summed(data));
  });
</script>

{#await found}
  <p class="quiet">…</p>
{:then all}
  <Wide label="All tenants" isCard>
    <table>
      <thead>
        <tr>
          <th>Tenant</th><th class="number">Samples</th><th class="number">Series</th><th class="number">
            Hosts
          </th><th class="number">Queries</th><th class="number">Samples read</th><th>Refused, by limit</th>
        </tr>
      </thead>
      <tbody>
        {#each all as { tenant, samples, series, hosts, queries, readSamples, refused } (tenant)}
          <tr>
            <td><a href={link('tenants')} onclick={() => chooseTenant(tenant)}>{tenant}</a></td>
            <td class="number">{formatValue(samples)}</td>
            <td class="number">{formatValue(series)}</td>
            <td class="number">{hosts}</td>
            <td class="number">{formatValue(queries)}</td>
            <td class="number">{formatValue(readSamples)}</td>
            <td>
              {#each Object.entries(refused) as [limit, count] (limit)}<span class="tag warn">
                  {limit}: {refusedText(count)}
                </span>
              {/each}
            </td>
          </tr>
        {:else}<tr><td colspan="7">No tenant did anything in this time.</td></tr>{/each}
      </tbody>
    </table>
  </Wide>
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
{/await}
