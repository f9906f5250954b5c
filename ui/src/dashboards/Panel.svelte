<!-- One panel: asks when it is seen, and shows the answer in the way that its type asks for. -->
<script lang="ts">
  import Ellipsis from '@lucide/svelte/icons/ellipsis';
  import Info from '@lucide/svelte/icons/info';
  import TriangleAlert from '@lucide/svelte/icons/triangle-alert';
  import { reason } from '../api/client';
  import { withSteps } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import Heatmap from '../charts/Heatmap.svelte';
  import type { Mark } from '../charts/options';
  import Menu from '../components/Menu.svelte';
  import { go, link } from '../router.svelte';
  import { may } from '../session.svelte';
  import { time, zoom } from '../time.svelte';
  import { load, type PanelData } from './data/data';
  import { asList, asObject, isKnownType, kindOf, type PanelJson } from './model/grafana';
  import { graphOf } from './data/graph';
  import { interpolate, type Values } from './model/variables';
  import Alerts from './views/Alerts.svelte';
  import Bars from './views/Bars.svelte';
  import Gauges from './views/Gauges.svelte';
  import Histogram from './views/Histogram.svelte';
  import Pie from './views/Pie.svelte';
  import States from './views/States.svelte';
  import Stats from './views/Stats.svelte';
  import Table from './views/Table.svelte';
  import Text from './views/Text.svelte';

  interface Props {
    panel: PanelJson;
    values: Values;
    marks: Mark[];
    onedit?: () => void;
    onremove?: () => void;
  }
  let { panel, values, marks, onedit, onremove }: Props = $props();

  const AHEAD = '300px';
  const kind = $derived(kindOf(panel));
  const title = $derived(interpolate(panel.title ?? '', values, 'text'));
  const asked = $derived(asList(panel.targets).filter(({ expr, hide }) => expr && !hide));
  let width = $state(0);
  let isSeen = $state(false);
  let isTable = $state(false);
  let data = $state.raw<PanelData>();
  let mistake = $state('');

  $effect(() => {
    const range = time.range;
    if (!isSeen || width === 0 || !asked.length) return;
    const stop = new AbortController();
    load(panel, values, range, width, stop.signal).then(
      (loaded) => ([data, mistake] = [loaded, '']),
      (error) => stop.signal.aborted || (mistake = reason(error)),
    );
    return () => stop.abort();
  });

  function watch(node: HTMLElement): () => void {
    const observer = new IntersectionObserver(
      (entries) => (isSeen = entries.some(({ isIntersecting }) => isIntersecting)),
      { rootMargin: AHEAD },
    );
    observer.observe(node);
    return () => observer.disconnect();
  }

  const isEmpty = $derived(
    data &&
      !data.frames.some(({ fields }) => fields.some(({ values }) => values.length)) &&
      !data.heat?.bounds.length,
  );
  const graph = $derived(data && kind === 'graph' ? graphOf(data.frames, panel) : undefined);
  const legend = $derived(asObject(asObject(panel.options).legend));
  const legendKind = $derived(
    legend.showLegend === false || legend.displayMode === 'hidden'
      ? 'none'
      : legend.displayMode === 'table'
        ? 'table'
        : 'list',
  );
  const unit = $derived(
    asObject(asObject(panel.options).yAxis).unit ??
      asObject(panel.yAxis).format ??
      asObject(panel.fieldConfig?.defaults).unit,
  );

  let isMakingAlert = $state(false);
  const asExplored = (expr = '') => withSteps(interpolate(expr, values), 60, time.range);

  function explore(): void {
    const queries = asked.map(({ expr }, index) => [index ? `q${index + 1}` : 'q', asExplored(expr)]);
    go('explore', {
      ...Object.fromEntries(queries),
      from: time.from,
      to: time.to === 'now' ? undefined : time.to,
    });
  }
</script>

<section
  class="card panel"
  role="group"
  aria-label={title || 'Panel'}
  bind:clientWidth={width}
  {@attach watch}
>
  <header>
    <h2 {title}>{title}</h2>
    {#if panel.description}<span class="quiet" title={interpolate(panel.description, values, 'text')}>
        <Info size={14} />
      </span>{/if}
    {#if data?.warnings.length}<span class="warned" title={data.warnings.join('\n')}>
        <TriangleAlert size={14} /><span class="hidden">{data.warnings.join(' ')}</span>
      </span>{/if}
    <Menu label="More about {title || 'this panel'}" side="right" kind="plain small icon more">
      {#snippet button()}<Ellipsis size={15} />{/snippet}
      {#snippet children(close)}
        {#if asked.length}
          <button class="item" onclick={explore}>Explore</button>
          {#if may('rules')}<button class="item" onclick={() => (close(), (isMakingAlert = true))}>
              Make an alert
            </button>{/if}
          {#if kind !== 'table'}<button class="item" onclick={() => ((isTable = !isTable), close())}>
              {isTable ? 'Show as before' : 'Show as a table'}
            </button>{/if}
        {/if}
        {#if onedit}<button class="item" onclick={() => (close(), onedit())}>Edit</button>{/if}
        {#if onremove}<button class="item" onclick={() => (close(), onremove())}>Remove</button>{/if}
      {/snippet}
    </Menu>
  </header>
  <div class="body">
    {#if kind === 'text'}<Text {panel} {values} />
    {:else if kind === 'alerts'}<Alerts />
    {:else if kind === 'links'}<a href={link('dashboards')}>All dashboards</a>
    {:else if mistake}<p class="mistake" role="alert">{mistake}</p>
    {:else if kind === 'unknown'}<p class="quiet">Saturn has no panel of the type {panel.type}.</p>
    {:else if !asked.length}<p class="quiet">This panel asks nothing that Saturn can answer.</p>
    {:else if !data}<p class="quiet">…</p>
    {:else if isEmpty}<p class="quiet">No data in this time.</p>
    {:else if isTable || kind === 'table'}<Table {data} {panel} {values} />
    {:else if kind === 'stat'}<Stats {data} {panel} />
    {:else if kind === 'gauge'}<Gauges {data} {panel} />
    {:else if kind === 'bars'}<Bars {data} {panel} />
    {:else if kind === 'pie'}<Pie {data} {panel} />
    {:else if kind === 'states'}<States {data} />
    {:else if kind === 'histogram'}<Histogram {data} {panel} />
    {:else if kind === 'heatmap' && data.heat}<Heatmap
        heat={data.heat}
        unit={String(unit ?? '')}
        onzoom={zoom}
      />
    {:else if graph}
      <Graph
        data={graph.data}
        look={{ ...graph.look, range: data.range, marks, isIncomplete: data.isIncomplete, sync: 'dashboard' }}
        legend={legendKind}
        onzoom={zoom}
      />
    {/if}
  </div>
  {#if !isKnownType(panel) && kind === 'graph'}<p class="quiet note">Not as in Grafana: {panel.type}</p>{/if}
</section>
{#if isMakingAlert}
  {#await import('../alerts/CreateAlertDialog.svelte') then { default: AlertMaker }}
    <AlertMaker query={asExplored(asked[0]?.expr)} onclose={() => (isMakingAlert = false)} />
  {/await}
{/if}

<style>
  .panel {
    display: flex;
    flex-direction: column;
    position: relative;
    height: 100%;
    min-width: 0;
    padding: 4px 8px 8px;
  }
  header {
    display: flex;
    gap: 6px;
    align-items: center;
    min-height: 26px;
  }
  h2 {
    flex: 1;
    font-size: 13px;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  header span {
    display: inline-flex;
  }
  header :global(.menu) {
    position: absolute;
    z-index: 4;
    top: 4px;
    right: 6px;
    border-radius: 6px;
    background: var(--surface);
  }
  /* With a mouse, the button is seen when it can be used. */
  @media (hover: hover) {
    header :global(.menu) {
      opacity: 0;
    }
    .panel:hover :global(header .menu),
    header :global(.menu:focus-within) {
      opacity: 1;
    }
  }
  .warned {
    color: var(--warn);
  }
  .body {
    flex: 1;
    min-height: 0;
  }
  .mistake {
    max-height: 100%;
    color: var(--bad);
    overflow: auto;
    overflow-wrap: anywhere;
  }
  .note {
    font-size: 11.5px;
  }
</style>
