<!-- Ad hoc PromQL queries, each in its own panel or overlaid in one. -->
<script lang="ts">
  import Layers from '@lucide/svelte/icons/layers';
  import Plus from '@lucide/svelte/icons/plus';
  import Notice from '../components/Notice.svelte';
  import { route, updateQuery } from '../router.svelte';
  import Panel from './Panel.svelte';

  /** Overlaid queries are named by letters. */
  const QUERIES_MAX = 26;

  /** The URL holds the queries in `q`, `q2`, `q3` and likewise their options, such as `view2`. */
  const used = $derived(
    [...new Set(route.query.keys())]
      .flatMap((name) => /^q(|[1-9]\d{0,5})$/.exec(name)?.[1] ?? [])
      .sort((a, b) => Number(a) - Number(b)),
  );
  const suffixes = $derived(used.length ? used.slice(0, QUERIES_MAX) : ['']);
  const isOverlay = $derived(route.query.get('overlay') === '1');
  const panels = $derived(isOverlay ? [suffixes] : suffixes.map((suffix) => [suffix]));

  function add(): void {
    const next = Number(suffixes.at(-1) || 1) + 1;
    updateQuery({ ...(!used.length && { q: ' ' }), [`q${next}`]: ' ' });
  }

  function remove(suffix: string): void {
    const names = ['q', 'view', 'step', 'stacked'];
    updateQuery(Object.fromEntries(names.map((name) => [name + suffix, undefined])), true);
  }
</script>

{#each panels as panel (panel[0])}
  <Panel suffixes={panel} onremove={suffixes.length > 1 ? remove : undefined} />
{/each}
{#if used.length > QUERIES_MAX}
  <Notice kind="warn">Only the first {QUERIES_MAX} of {used.length} queries are shown.</Notice>
{/if}
<div class="row">
  <button disabled={suffixes.length >= QUERIES_MAX} onclick={add}><Plus size={16} /> Add query</button>
  {#if suffixes.length > 1}
    <button
      aria-pressed={isOverlay}
      onclick={() => updateQuery({ overlay: isOverlay ? undefined : '1' }, true)}
    >
      <Layers size={16} /> Overlay in one graph
    </button>
  {/if}
</div>
