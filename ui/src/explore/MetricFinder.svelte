<!-- Finds metrics by a part of their names, says what they mean, and asks the question that suits them. -->
<script lang="ts">
  import { get, reason } from '../api/client';
  import { search } from '../api/search';
  import Notice from '../components/Notice.svelte';

  let { text = '', onchoose }: { text?: string; onchoose: (query: string) => void } = $props();

  interface Metadata {
    type: string;
    help: string;
  }
  const PAUSE_MS = 120;
  const SHOWN = 30;

  let typed = $derived(text);
  let names = $state<string[]>();
  let about = $state.raw<Record<string, Metadata[]>>({});
  let mistake = $state('');

  void get<Record<string, Metadata[]>>('api/v1/metadata', { limit: 5000 }).then(
    ({ data }) => (about = data),
    () => {},
  );

  $effect(() => {
    const stop = new AbortController();
    const wanted = typed.trim();
    const timer = setTimeout(() => {
      search('metric_names', wanted, {}, stop.signal).then(
        (found) => ([names, mistake] = [found, '']),
        (error) => stop.signal.aborted || (mistake = reason(error)),
      );
    }, PAUSE_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  });

  const baseOf = (name: string) => name.replace(/_(bucket|count|sum|total)$/, '');
  const metadata = (name: string) => about[name]?.[0] ?? about[baseOf(name)]?.[0];

  /** Questions that people ask about such a metric. */
  function questions(name: string): [string, string][] {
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
      ['now', name],
      ['sum', `sum(${name})`],
    ];
  }
</script>

<label class="field">
  Find a metric
  <input bind:value={typed} placeholder="http requests" />
</label>
{#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
{#if names?.length}
  <ul>
    {#each names.slice(0, SHOWN) as name (name)}
      {const known = $derived(metadata(name))}
      <li>
        <div>
          <b class="mono">{name}</b>
          {#if known}<span class="tag">{known.type}</span>{/if}
          <div class="quiet">{known?.help ?? ''}</div>
        </div>
        <div class="row">
          {#each questions(name) as [title, query] (title)}
            <button class="small" aria-label="{title} of {name}" onclick={() => onchoose(query)}>
              {title}
            </button>
          {/each}
        </div>
      </li>
    {/each}
  </ul>
{:else if names}
  <Notice>
    {typed.trim()
      ? 'No metric of the last hour has this in its name.'
      : 'This tenant has no samples of the last hour. The page Home says how to send some.'}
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
