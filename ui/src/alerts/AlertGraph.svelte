<!-- The graph of an alert's value and threshold, with its rule. -->
<script lang="ts">
  import QueryGraph from '../changes/QueryGraph.svelte';
  import { link } from '../router.svelte';
  import { formatDuration, time, zoom } from '../time.svelte';
  import type { AlertDetails, HistoryEvent } from './alerts';

  interface Props {
    rule: NonNullable<AlertDetails['rule']>;
    graph: AlertDetails['graph'];
    events: HistoryEvent[];
  }
  let { rule, graph, events }: Props = $props();

  const lines = $derived.by(() => {
    if (!graph) return [];
    const { query, threshold, operator, series } = graph;
    const value = { query, name: 'value', series };
    return threshold
      ? [value, { query: threshold, name: `threshold (${operator})`, series, isDashed: true }]
      : [value];
  });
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
    {#if graph}<a href={link('explore', { q: graph.query, ...time.parameters })}>Explore</a>{/if}
  </div>
  <pre>{rule.query}</pre>
  {#if graph}<QueryGraph {lines} range={time.range} {annotations} height={240} onzoom={zoom} />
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
