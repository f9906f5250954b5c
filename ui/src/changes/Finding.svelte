<!-- A card with a graph and its PromQL. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import type { Annotation } from '../charts/overlays';
  import { link } from '../router.svelte';
  import type { TimeRange } from '../time.svelte';
  import QueryGraph from './QueryGraph.svelte';

  interface Props {
    title: string;
    lines: { query: string; name: string; isDashed?: boolean }[];
    range: TimeRange;
    annotations: Annotation[];
    /** Whether the graph waits for a click, to save queries. */
    isDeferred?: boolean;
    onzoom?: (range: TimeRange) => void;
    children: Snippet;
  }
  let { title, lines, range, annotations, isDeferred = false, onzoom, children }: Props = $props();

  let isRequested = $state(false);
  const isoTime = (seconds: number) => new Date(seconds * 1000).toISOString();
  const exploreLink = $derived(
    link('explore', {
      q: lines.map(({ query }) => query),
      from: isoTime(range.start),
      to: isoTime(range.end),
    }),
  );
</script>

<article class="card stack" aria-label={title}>
  <div class="row spread">
    <h3>{title}</h3>
    <a href={exploreLink}>Explore</a>
  </div>
  {@render children()}
  {#if isDeferred && !isRequested}
    <div><button class="small" onclick={() => (isRequested = true)}>Show graph</button></div>
  {:else}<QueryGraph {lines} {range} {annotations} {onzoom} />{/if}
  <pre class="quiet">{lines[0]?.query}</pre>
</article>

<style>
  article {
    min-width: 0;
    padding: 12px;
    overflow-wrap: anywhere;
  }
  pre {
    white-space: pre-wrap;
  }
</style>
