<!-- Table of the usage of all tenants in the selected time range. -->
<script lang="ts">
  import type { KeyReport, TenantReport, UsageReport } from '#api';
  import { describeError, get } from '../api/client';
  import { stepFor } from '../api/query';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';
  import { session } from '../session.svelte';
  import { time } from '../time.svelte';
  import { sumRejections, formatRejections, STEP_MIN, fetchUsage } from './usage';

  const STEPS = 20;
  const NO_USAGE = { samples: 0, series: 0, hosts: 0, queries: 0, readSamples: 0, refused: {} };
  type Usage = Pick<UsageReport, 'tenant' | keyof typeof NO_USAGE>;

  /** Aggregates the steps of each tenant: counters are summed, and series and hosts take their maximum. */
  function aggregateByTenant(all: Usage[]): Usage[] {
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
      sum.refused = sumRejections([sum, usage]);
    }
    return [...sums.values()].sort((a, b) => b.samples - a.samples);
  }

  /** The tenants that have settings or keys. */
  async function fetchConfigured(): Promise<string[]> {
    if (!session.caller?.operates) return [];
    const [settings, keys] = await Promise.all([
      get<TenantReport[]>('api/v1/admin/tenants'),
      get<KeyReport[]>('api/v1/admin/keys'),
    ]);
    return [
      ...settings.data.flatMap(({ tenant }) => tenant ?? []),
      ...keys.data.flatMap(({ tenants }) => tenants ?? []),
    ];
  }

  const request = $derived.by(async () => {
    const range = time.range;
    const step = Math.max(STEP_MIN, stepFor(range, STEPS));
    const [usage, configured] = await Promise.all([
      fetchUsage('api/v1/status/usage', range, step),
      fetchConfigured(),
    ]);
    const idle = configured.sort().map((tenant) => ({ ...NO_USAGE, tenant }));
    return aggregateByTenant([...usage.data, ...idle]);
  });
</script>

<p class="quiet">
  A tenant exists as soon as a client writes to it. To add one, create an <a href={link('tenants/keys')}>
    API key
  </a>
  for its name.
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
