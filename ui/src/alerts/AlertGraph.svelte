<!-- The graphs of an alert's values and thresholds, with its rule. -->
<script lang="ts">
  import type { AlertCondition, AlertDetails, HistoryEvent } from '#api';
  import QueryGraph from '../changes/QueryGraph.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { formatDuration, time, zoom } from '../time.svelte';

  interface Props {
    rule: NonNullable<AlertDetails['rule']>;
    graph: AlertDetails['graph'];
    events: HistoryEvent[];
  }
  let { rule, graph, events }: Props = $props();

  function linesOf({ query, threshold, operator }: AlertCondition) {
    const series = graph?.series;
    const value = { query, name: 'value', series };
    return threshold
      ? [value, { query: threshold, name: `threshold (${operator})`, series, isDashed: true }]
      : [value];
  }

  const conditions = $derived(graph?.conditions ?? []);
  const queries = $derived(
    Object.fromEntries(conditions.map(({ query }, index) => [index ? `q${index + 1}` : 'q', query])),
  );
  const annotations = $derived(
    events
      .filter(({ event }) => event === 'firing' || event === 'resolved')
      .map(({ event, time }) => ({ time: Date.parse(time) / 1000, text: event })),
  );
</script>

<section class="card stack" aria-label="Rule">
  <div class="row spread">
    <h2>
      <a href={link('alerts/rules', { filter: rule.name })}>{rule.namespace} / {rule.group}</a>
      {#if rule.duration}<span class="quiet">for {formatDuration(rule.duration)}</span>{/if}
    </h2>
    {#if graph}<a href={link('explore', { ...queries, ...time.parameters })}>Explore</a>{/if}
  </div>
  <pre>{rule.query}</pre>
  {#if graph}
    {#if graph.unknownLabels.length}
      <Notice kind="warn">
        The rule changes the value of {graph.unknownLabels.join(', ')}, so the graph and "What changed?" also
        cover the series of its other alerts.
      </Notice>
    {/if}
    {#each conditions as condition, index (index)}
      {#if conditions.length > 1}<h3>Condition {index + 1}</h3>{/if}
      <QueryGraph
        lines={linesOf(condition)}
        range={time.range}
        {annotations}
        height={conditions.length > 1 ? 150 : 240}
        onzoom={zoom}
      />
    {/each}
  {:else}<p class="quiet">The rule reads other tenants or regions, so its graph is not shown here.</p>{/if}
</section>

<style>
  section {
    padding: 12px;
    overflow-wrap: anywhere;
  }
  pre {
    white-space: pre-wrap;
  }
</style>
