<!-- Explains a query as a tree of subexpressions, each with the series that it returns at the end of the range. -->
<script lang="ts">
  import { describeError, post } from '../api/client';
  import { expandQuery, stepFor } from '../api/query';
  import type { Series } from '../charts/series';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { time, type TimeRange } from '../time.svelte';
  import type { Expression } from './syntax';

  let { query }: { query: string } = $props();

  const SERIES_MAX = 1000;

  const tree = $derived(load(query, time.range));

  /** The parts of the query get the windows of the whole. */
  async function load(query: string, range: TimeRange): Promise<Expression | undefined> {
    const expanded = await expandQuery(query, stepFor(range, 300), range);
    const [{ explain }] = await Promise.all([
      import('./syntax'),
      post('api/v1/format_query', { query: expanded }),
    ]);
    return explain(expanded);
  }

  /** Returns the number of series, and how many values each of their labels has. */
  async function inspect(
    text: string,
  ): Promise<{ summary: string; isEmpty: boolean; labels: [string, number][] }> {
    const parameters = { query: text, time: time.range.end, limit: SERIES_MAX + 1 };
    const { resultType, result } = (
      await post<{ resultType: string; result: Series[] }>('api/v1/query', parameters)
    ).data;
    if (resultType !== 'vector') return { summary: resultType, isEmpty: false, labels: [] };
    const names = [...new Set(result.flatMap(({ metric }) => Object.keys(metric)))].filter(
      (name) => name !== '__name__',
    );
    return {
      summary: result.length > SERIES_MAX ? `over ${SERIES_MAX} series` : `${result.length} series`,
      isEmpty: !result.length,
      labels: names.map((name) => [name, new Set(result.map(({ metric }) => metric[name])).size]),
    };
  }
</script>

{#snippet branch({ text, description, isCountable, children }: Expression)}
  <li>
    <a class="mono" href={link('explore', { q: text, from: time.from, to: time.to })}>{text}</a>
    <div class="row">
      <span class="quiet">{description}</span>
      {#if isCountable}
        {#await inspect(text)}
          <Loading text="" />
        {:then { summary, isEmpty, labels }}
          <span class={['tag', isEmpty ? 'warn' : 'accent']}>{summary}</span>
          {#each labels as [name, count] (name)}<span class="tag">
              <span class="quiet">{name}</span>{count}
            </span>{/each}
        {:catch error}<span class="tag bad">{describeError(error)}</span>{/await}
      {/if}
    </div>
    {#if children.length}<ul>
        {#each children as child, index (index)}{@render branch(child)}{/each}
      </ul>{/if}
  </li>
{/snippet}

{#await tree}
  <Loading />
{:then root}
  {#if root}<ul class="tree" aria-label="Query tree">{@render branch(root)}</ul>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  ul {
    margin: 0;
    padding-left: 14px;
    border-left: 2px solid var(--line);
    list-style: none;
  }

  .tree {
    padding: 0;
    border: 0;
  }

  li {
    margin-top: 8px;
    overflow-wrap: anywhere;
  }

  a {
    display: inline-block;
    padding: 3px 0;
  }
</style>
