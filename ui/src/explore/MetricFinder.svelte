<!-- Searches metrics by name, shows their help text and suggests queries that suit their type. -->
<script lang="ts">
  import { get, describeError } from '../api/client';
  import { search } from '../api/search';
  import Notice from '../components/Notice.svelte';

  let { text = '', onselect }: { text?: string; onselect: (query: string) => void } = $props();

  interface Metadata {
    type: string;
    help: string;
  }
  const DEBOUNCE_MS = 120;
  const RESULTS_MAX = 30;

  let input = $derived(text);
  let names = $state<string[]>();
  let metadataByName = $state.raw<Record<string, Metadata[]>>({});
  let errorMessage = $state('');

  void get<Record<string, Metadata[]>>('api/v1/metadata', { limit: 5000 }).then(
    ({ data }) => (metadataByName = data),
    () => {},
  );

  $effect(() => {
    const controller = new AbortController();
    const term = input.trim();
    const timer = setTimeout(() => {
      search('metric_names', term, {}, controller.signal).then(
        (matches) => ([names, errorMessage] = [matches, '']),
        (error) => controller.signal.aborted || (errorMessage = describeError(error)),
      );
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  });

  const baseOf = (name: string) => name.replace(/_(bucket|count|sum|total)$/, '');
  const metadata = (name: string) => metadataByName[name]?.[0] ?? metadataByName[baseOf(name)]?.[0];

  /** Returns the suggested queries for a metric as pairs of title and query. */
  function suggestedQueries(name: string): [string, string][] {
    const type = metadata(name)?.type;
    if (name.endsWith('_bucket')) {
      const rate = `sum by (le) (rate(${name}[$__rate_interval]))`;
      return [
        ['p99', `histogram_quantile(0.99, ${rate})`],
        ['heatmap', rate],
      ];
    }
    if (type === 'histogram' && !/_(count|sum)$/.test(name))
      return [['heatmap', `sum(rate(${name}[$__rate_interval]))`]];
    if (type === 'counter' || /_(total|count|sum)$/.test(name)) {
      return [
        ['rate', `rate(${name}[$__rate_interval])`],
        ['sum of rates', `sum(rate(${name}[$__rate_interval]))`],
      ];
    }
    return [
      ['value', name],
      ['sum', `sum(${name})`],
    ];
  }
</script>

<label class="field">
  Find a metric
  <input bind:value={input} placeholder="http requests" />
</label>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if names?.length}
  <ul>
    {#each names.slice(0, RESULTS_MAX) as name (name)}
      {const info = $derived(metadata(name))}
      <li>
        <div>
          <b class="mono">{name}</b>
          {#if info}<span class="tag">{info.type}</span>{/if}
          <div class="quiet">{info?.help ?? ''}</div>
        </div>
        <div class="row">
          {#each suggestedQueries(name) as [title, query] (title)}
            <button class="small" aria-label="{title} of {name}" onclick={() => onselect(query)}>
              {title}
            </button>
          {/each}
        </div>
      </li>
    {/each}
  </ul>
{:else if names}
  <Notice>
    {input.trim()
      ? 'No matching metrics in the last hour.'
      : 'This tenant has no samples from the last hour. The Home page shows how to send metrics.'}
  </Notice>
{/if}

<style>
  ul {
    max-height: 55vh;
    margin: 0;
    padding: 0;
    overflow-y: auto;
    list-style: none;
  }
  li {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: 4px 12px;
    padding: 6px 4px;
    border-top: 1px solid var(--line);
  }
  li > div {
    min-width: 0;
    overflow-wrap: anywhere;
  }
</style>
