<!-- Query statistics: the data that a query reads, its timings, and its trace across nodes. -->
<script lang="ts">
  import type { QueryPlanReport, QueryStats, TraceSpan } from '#api';
  import { post, describeError } from '../api/client';
  import { queryEvenSteps, stepFor, expandQuery } from '../api/query';
  import { formatNumber, formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { time } from '../time.svelte';

  let { query }: { query: string } = $props();

  const request = $derived(loadStatistics(query, time.range));

  async function loadStatistics(query: string, range: { start: number; end: number }) {
    const step = stepFor(range, 300);
    const parameters = {
      query: await expandQuery(query, step, range),
      start: range.start,
      end: range.end,
      step,
    };
    const explained = await post<QueryPlanReport>('api/v1/explain_query', parameters);
    const response = await queryEvenSteps(query, range, step, undefined, { stats: 'all', trace: '1' });
    const { stats } = response.data as unknown as { stats: QueryStats };
    return { reads: explained.data.reads, stats, trace: response.trace };
  }
</script>

{#snippet span(part: TraceSpan, totalMs: number)}
  <li>
    <div class="span">
      <span class="mono">{part.message}</span>
      <span class="quiet">{formatNumber(part.duration_msec)} ms</span>
      <i style:width="{Math.max(0.5, (part.duration_msec / totalMs) * 100)}%"></i>
    </div>
    {#if part.children?.length}
      <ul>
        {#each part.children as child, index (index)}{@render span(child, totalMs)}{/each}
      </ul>
    {/if}
  </li>
{/snippet}

{#await request}
  <Loading text="Running the query without the results cache" />
{:then { reads, stats, trace }}
  <p>
    Total time: {formatValue(stats.timings.execTotalTime ?? 0, 's')}. Queue time: {formatValue(
      stats.timings.execQueueTime ?? 0,
      's',
    )}. Evaluation time:
    {formatValue(stats.timings.innerEvalTime ?? 0, 's')}. Samples processed: {formatValue(
      stats.samples.totalQueryableSamples,
    )}. Peak samples in memory: {formatValue(stats.samples.peakSamples)}.
  </p>
  <ScrollArea label="Data read by selector">
    <table>
      <thead>
        <tr>
          <th>Selector</th><th class="number">Series</th><th class="number">Samples</th><th class="number">
            Memory
          </th>
        </tr>
      </thead>
      <tbody>
        {#each reads as read, index (index)}
          <tr>
            <td class="mono">{read.selector}</td>
            <td class="number">{read.series}</td>
            <td class="number">{formatValue(read.samples)}</td>
            <td class="number">{formatValue(read.bytes, 'bytes')}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
  {#if reads.some((read) => read.stages?.length)}
    <h2>Query plan</h2>
    <ScrollArea label="Query plan">
      <table>
        <thead>
          <tr>
            <th class="number">Round</th>
            <th>Nodes</th>
            <th>They evaluate</th>
            <th>They return</th>
            <th>Joined by the query frontend</th>
          </tr>
        </thead>
        <tbody>
          {#each reads as read, index (index)}
            {#each read.stages ?? [] as stage, position (position)}
              <tr>
                <td class="number">{read.round}</td>
                <td>{read.nodes?.join(', ')}</td>
                <td class="mono">{stage.onStorage}</td>
                <td>{stage.returns}</td>
                <td class="mono">{stage.joined}</td>
              </tr>
            {/each}
          {/each}
        </tbody>
      </table>
    </ScrollArea>
  {/if}
  {#if trace}
    <h2>Query trace</h2>
    <ul class="tree">{@render span(trace, trace.duration_msec || 1)}</ul>
  {/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  ul {
    margin: 0;
    padding-left: 18px;
    list-style: none;
  }
  .tree {
    padding: 0;
  }
  .span {
    position: relative;
    display: flex;
    flex-wrap: wrap;
    justify-content: space-between;
    gap: 10px;
    margin-top: 3px;
    padding: 2px 6px 6px;
    overflow-wrap: anywhere;
  }
  i {
    position: absolute;
    bottom: 0;
    left: 0;
    height: 3px;
    border-radius: 2px;
    background: var(--accent);
  }
</style>
