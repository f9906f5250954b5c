<!-- Explains an empty result: it offers similar names for each metric of the query that does not exist. -->
<script lang="ts">
  import { similarMetrics } from '../api/search';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import MetricFinder from './MetricFinder.svelte';

  let { query, onselect }: { query: string; onselect: (query: string) => void } = $props();

  const METRICS_MAX = 5;

  async function check(query: string) {
    const { metricNames, renameMetric } = await import('./syntax');
    const metrics = metricNames(query).slice(0, METRICS_MAX);
    const checked = await Promise.all(
      metrics.map(async (metric) => ({
        ...metric,
        similar: await similarMetrics(metric.name).catch((): string[] => []),
      })),
    );
    return {
      renameMetric,
      first: metrics[0]?.name,
      misspelt: checked.filter(({ name, similar }) => similar.length && !similar.includes(name)),
    };
  }
</script>

{#await check(query)}
  <Loading />
{:then { first, misspelt, renameMetric }}
  {#each misspelt as { name, from, similar } (from)}
    <Notice kind="warn">
      <div class="row">
        <span>There is no metric <code>{name}</code>. Did you mean</span>
        {#each similar as other (other)}
          <button class="small mono" onclick={() => onselect(renameMetric(query, from, other))}>
            {other}
          </button>
        {/each}
      </div>
    </Notice>
  {:else}
    <Notice>
      No data. Check the label matchers and the time range, or search for a metric below. The steps of a long
      range can miss a short-lived series.
    </Notice>
    <MetricFinder {onselect} text={first} />
  {/each}
{/await}
