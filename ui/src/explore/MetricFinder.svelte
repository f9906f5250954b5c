<!-- Searches metrics by name, shows their help text and suggests queries that suit their type. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { search } from '../api/search';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { describeMetric, fetchMetadata, type MetadataByName, suggestedQueries } from './metrics';

  let { text = '', onselect }: { text?: string; onselect: (query: string) => void } = $props();

  const DEBOUNCE_MS = 120;
  const RESULTS_MAX = 30;

  let input = $derived(text);
  let names = $state<string[]>();
  let metadataByName = $state.raw<MetadataByName>({});
  let errorMessage = $state('');

  void fetchMetadata().then((all) => (metadataByName = all));

  $effect(() => {
    const controller = new AbortController();
    const term = input.trim();
    const timer = setTimeout(() => {
      search('metric_names', term, {}, controller.signal).then(
        (matches) => ([names, errorMessage] = [matches, '']),
        (error) => controller.signal.aborted || ([names, errorMessage] = [undefined, describeError(error)]),
      );
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  });
</script>

<label class="field">
  Find a metric
  <input bind:value={input} placeholder="http requests" />
</label>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if names?.length}
  <ul>
    {#each names.slice(0, RESULTS_MAX) as name (name)}
      {const metric = $derived(describeMetric(name, metadataByName))}
      {const info = $derived(metric.metadata)}
      <li>
        <div>
          <b class="mono">{name}</b>
          {#if info}<span class="tag">{info.type}</span>{/if}
          <div class="quiet">{info?.help ?? ''}</div>
        </div>
        <div class="row">
          {#each suggestedQueries(metric) as { title, query } (title)}
            <button class="small" aria-label="{title} of {name}" onclick={() => onselect(query)}>
              {title}
            </button>
          {/each}
        </div>
      </li>
    {/each}
  </ul>
  {#if names.length > RESULTS_MAX}
    <p class="quiet">
      More metrics match. Type more of the name, or
      <a href={link('explore/metrics', { search: input.trim() })}>browse them as graphs</a>.
    </p>
  {/if}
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
