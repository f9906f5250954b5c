<!-- Metric browser: all metrics as small graphs, and one metric broken down by its labels. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { equalTo, type Matcher } from '../../api/promql';
  import Loading from '../../components/Loading.svelte';
  import { linkWith, route, updateQuery } from '../../router.svelte';
  import { time } from '../../time.svelte';
  import { describeMetric, fetchMetadata } from '../metrics';
  import CardGrid from './CardGrid.svelte';
  import LabelFilters from './LabelFilters.svelte';
  import { currentFilters, filterParameter, list, nameMatchers } from './listing';
  import MetricCard from './MetricCard.svelte';

  const DEBOUNCE_MS = 300;
  const QUANTILES = [0.5, 0.9, 0.99];

  const metadataLoaded = fetchMetadata();
  let searchTimer: ReturnType<typeof setTimeout> | undefined;

  const text = $derived(route.query.get('search') ?? '');
  const name = $derived(route.query.get('metric') ?? '');
  const by = $derived(route.query.get('by') ?? '');
  const quantile = $derived(QUANTILES.find((value) => String(value) === route.query.get('quantile')) ?? 0.99);
  // Deriving through text keeps the listing when other parameters change.
  const filtersKey = $derived(JSON.stringify(currentFilters()));
  const filters = $derived(JSON.parse(filtersKey) as Matcher[]);
  const rangeKey = $derived(`${time.from} ${time.to}`);

  /** A refresh updates the graphs, but does not move them. */
  const listing = $derived.by(async () => {
    void rangeKey;
    const range = untrack(() => time.range);
    if (!name) return list('__name__', '', [...filters, ...nameMatchers(text)], range);
    if (by) return list(by, name, filters, range);

    const fixed = ['__name__', 'le', 'quantile', ...filters.map((filter) => filter.name)];
    const labels = await list(undefined, name, filters, range);
    return { ...labels, names: labels.names.filter((label) => !fixed.includes(label)) };
  });

  const go = (query: Record<string, string | undefined>) =>
    linkWith({ by: undefined, page: undefined, ...query });

  function searchSoon(search: string): void {
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => updateQuery({ search, page: undefined }), DEBOUNCE_MS);
  }
  $effect(() => () => clearTimeout(searchTimer));
</script>

<div class="row controls">
  {#if !name}
    <label class="field">
      Metric name
      <input
        type="search"
        value={text}
        placeholder="http requests"
        oninput={(event) => searchSoon(event.currentTarget.value)}
      />
    </label>
  {/if}
  <LabelFilters metric={name} {filters} />
</div>
{#await metadataLoaded}
  <Loading />
{:then metadata}
  {#if !name}
    <CardGrid
      {listing}
      noun="metrics"
      cardOf={(title) => ({
        title,
        href: go({ metric: title }),
        metric: describeMetric(title, metadata),
        matchers: filters,
      })}
    />
  {:else}
    {const metric = $derived(describeMetric(name, metadata))}
    {const card = $derived({ metric, matchers: filters, quantile })}
    <div class="row spread">
      <nav class="row" aria-label="Breakdown">
        <a href={go({ metric: undefined, quantile: undefined })}>All metrics</a> /
        {#if by}<a class="mono" href={go({})}>{name}</a> /
          <h2 class="mono">{by}</h2>
        {:else}<h2 class="mono">{name}</h2>{/if}
      </nav>
      {#if metric.kind === 'buckets' || metric.kind === 'histogram'}
        <div class="row" role="group" aria-label="Quantile">
          {#each QUANTILES as value (value)}
            <button
              class="small"
              aria-pressed={value === quantile}
              onclick={() => updateQuery({ quantile: String(value) })}
            >
              p{value * 100}
            </button>
          {/each}
        </div>
      {/if}
    </div>
    {#if metric.metadata?.help}<p class="quiet">{metric.metadata.help}</p>{/if}
    {#key `${name} ${by}`}
      <MetricCard card={{ ...card, title: by ? `by ${by}` : 'all series', by }} height={200} />
      {#if by}
        <CardGrid
          {listing}
          noun="values"
          cardOf={(value) => ({
            ...card,
            title: value,
            href: go({ [filterParameter(by)]: value }),
            matchers: [...filters, ...equalTo({ [by]: value })],
          })}
        />
      {:else}
        <CardGrid
          {listing}
          noun="labels"
          cardOf={(label) => ({ ...card, title: `by ${label}`, href: go({ by: label }), by: label })}
        />
      {/if}
    {/key}
  {/if}
{/await}

<style>
  .controls {
    align-items: flex-end;
  }
  nav {
    min-width: 0;
    overflow-wrap: anywhere;
  }
  nav a {
    padding-block: 3px;
  }
</style>
