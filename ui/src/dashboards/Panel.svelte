<!-- Dashboard panel. It runs its queries while it is visible and renders the view for its type. -->
<script lang="ts">
  import Info from '@lucide/svelte/icons/info';
  import TriangleAlert from '@lucide/svelte/icons/triangle-alert';
  import { untrack } from 'svelte';
  import Graph from '../charts/Graph.svelte';
  import Heatmap from '../charts/Heatmap.svelte';
  import type { Annotation } from '../charts/overlays';
  import Loading from '../components/Loading.svelte';
  import { localTime, time, zoom } from '../time.svelte';
  import { loadPanelData } from './data/data';
  import { PanelLoader } from './data/loader.svelte';
  import {
    asList,
    atPath,
    isEnabled,
    isKnownType,
    kindOf,
    otherSourceNotes,
    type PanelJson,
  } from './model/grafana';
  import { displayValue } from './data/fields';
  import { graphOf } from './data/graph';
  import { interpolate, variableHints, type VariableValues } from './model/variables';
  import PanelMenu, { type PanelActions } from './PanelMenu.svelte';
  import Alerts from './views/Alerts.svelte';
  import Bars from './views/Bars.svelte';
  import DashboardLinks from './views/DashboardLinks.svelte';
  import { textWidth } from './views/fit';
  import Gauges from './views/Gauges.svelte';
  import Histogram from './views/Histogram.svelte';
  import Pie from './views/Pie.svelte';
  import States from './views/States.svelte';
  import Stats from './views/Stats.svelte';
  import Table from './views/Table.svelte';
  import Text from './views/Text.svelte';

  interface Props {
    panel: PanelJson;
    values: VariableValues;
    annotations: Annotation[];
    actions?: PanelActions;
  }
  let { panel, values, annotations, actions = {} }: Props = $props();

  const PRELOAD_MARGIN = '300px';
  /** More series would block the browser. */
  const SERIES_MAX = 1000;
  const kind = $derived(kindOf(panel));
  const title = $derived(interpolate(panel.title ?? '', values, 'text'));
  const targets = $derived(asList(panel.targets).filter(isEnabled));
  const hints = $derived(new Set(targets.flatMap(({ expr = '' }) => variableHints(expr, values))));
  let width = $state(0);
  let isVisible = $state(false);
  let isTable = $state(false);
  /** The query for which an alert rule is being created. */
  let alertQuery = $state<string>();

  const loader = new PanelLoader();
  const { data, errorMessage, isLoading, isOutdated } = $derived(loader);

  $effect(() => {
    const range = time.range;
    if (!isVisible || width === 0 || !targets.length) return loader.stop();

    const inputs = [panel, values, width, time.from, time.to];
    void untrack(() => loader.load(inputs, (signal) => loadPanelData(panel, values, range, width, signal)));
  });
  $effect(() => () => loader.stop());

  function observeVisibility(node: HTMLElement): () => void {
    const observer = new IntersectionObserver(
      (entries) => (isVisible = entries.some(({ isIntersecting }) => isIntersecting)),
      { rootMargin: PRELOAD_MARGIN },
    );
    observer.observe(node);
    return () => observer.disconnect();
  }

  const isEmpty = $derived(
    data &&
      !data.frames.some(({ fields }) => fields.some(({ values }) => values.length)) &&
      !data.heatmap?.bounds.length,
  );
  const graph = $derived(
    data && kind === 'graph' ? graphOf(data.frames.slice(0, SERIES_MAX), panel) : undefined,
  );
  const unit = $derived(atPath(panel, 'options.yAxis.unit') ?? atPath(panel, 'fieldConfig.defaults.unit'));
  const ownTime = $derived(
    [panel.timeFrom && `Last ${panel.timeFrom}`, panel.timeShift && `${panel.timeShift} earlier`]
      .filter(Boolean)
      .join(', '),
  );
  /** What a panel without data shows: its text for that case, or else that of a mapping of null. */
  const emptyText = $derived(
    displayValue(null, {
      name: '',
      kind: 'number',
      values: [],
      labels: {},
      config: { ...panel.fieldConfig?.defaults, noValue: panel.fieldConfig?.defaults?.noValue || 'No data' },
    }).text,
  );
</script>

<section
  class={['card panel', { transparent: panel.transparent }]}
  role="group"
  aria-label={title || 'Panel'}
  bind:clientWidth={width}
  {@attach observeVisibility}
>
  <header class={{ untitled: !title }}>
    {#if title}<h2
        {title}
        style:--title-size="{Math.max(
          10.5,
          Math.min(13, (width - (panel.description ? 34 : 14)) / textWidth(title)),
        )}px"
      >
        {title}
      </h2>{/if}
    {#if isLoading && data && isVisible}<Loading text="" />{/if}
    {#if ownTime && !panel.hideTimeOverride}<span class="quiet note">
        {interpolate(ownTime, values, 'text')}
      </span>{/if}
    {#if panel.description}<span class="quiet" title={interpolate(panel.description, values, 'text')}>
        <Info size={14} />
      </span>{/if}
    {#if data?.warnings.length}<span class="warned" title={data.warnings.join('\n')}>
        <TriangleAlert size={14} /><span class="hidden">{data.warnings.join(' ')}</span>
      </span>{/if}
    <PanelMenu
      {panel}
      {title}
      {targets}
      {values}
      {data}
      {actions}
      bind:isTable
      oncreatealert={(query) => (alertQuery = query)}
    />
  </header>
  {#if isOutdated && data}
    <span class="tag warn caveat" role="status">
      Still loading. This is the result of {localTime(data.range.end)}.
    </span>
  {/if}
  <div class="body">
    {#if kind === 'text'}<Text {panel} {values} />
    {:else if kind === 'alerts'}<Alerts />
    {:else if kind === 'links'}<DashboardLinks options={panel.options ?? {}} {values} />
    {:else if errorMessage && targets.length}<p class="error" role="alert">
        {[errorMessage, ...hints].join(' ')}
      </p>
    {:else if kind === 'unknown'}<p class="quiet">
        {panel.libraryPanel && !panel.type
          ? 'The file did not contain this library panel.'
          : `Unsupported panel type: ${panel.type}`}
      </p>
    {:else if !targets.length}<p class="quiet">
        {otherSourceNotes(panel).join(' ') || 'This panel has no PromQL queries.'}
      </p>
    {:else if !data}<Loading />
    {:else if isEmpty && hints.size}<p class="quiet">{emptyText}. {[...hints].join(' ')}</p>
    {:else if isEmpty}<p class={['quiet', { value: kind === 'stat' || kind === 'gauge' }]}>{emptyText}</p>
    {:else if isTable || kind === 'table'}<Table {data} {panel} {values} />
    {:else if kind === 'stat'}<Stats {data} {panel} {values} />
    {:else if kind === 'gauge'}<Gauges {data} {panel} />
    {:else if kind === 'bars'}<Bars {data} {panel} />
    {:else if kind === 'pie'}<Pie {data} {panel} />
    {:else if kind === 'states'}<States {data} />
    {:else if kind === 'histogram'}<Histogram {data} {panel} />
    {:else if kind === 'heatmap' && data.heatmap}<Heatmap
        heatmap={data.heatmap}
        unit={String(unit ?? '')}
        onzoom={zoom}
      />
    {:else if graph}
      <Graph
        data={graph.data}
        options={{
          ...graph.options,
          range: data.range,
          annotations,
          isIncomplete: data.isIncomplete,
          sync: 'dashboard',
        }}
        legend={graph.legend}
        exemplars={data.exemplars}
        onzoom={zoom}
      />
    {/if}
  </div>
  {#if graph && !isTable && data && data.frames.length > SERIES_MAX}
    <span class="tag warn caveat">Showing the first {SERIES_MAX} of {data.frames.length} series.</span>
  {/if}
  {#if !isKnownType(panel) && kind === 'graph'}<p class="quiet note">
      Panel type {panel.type} is shown as a graph.
    </p>{/if}
</section>
{#if alertQuery !== undefined}
  {#await import('../alerts/CreateAlertDialog.svelte') then { default: CreateAlertDialog }}
    <CreateAlertDialog query={alertQuery} onclose={() => (alertQuery = undefined)} />
  {/await}
{/if}

<style>
  .panel {
    display: flex;
    flex-direction: column;
    position: relative;
    height: 100%;
    min-width: 0;
    padding: 2px 6px 5px;
  }

  .transparent {
    border-color: transparent;
    background: none;
  }
  header {
    display: flex;
    gap: 6px;
    align-items: center;
    min-height: 26px;
  }
  .untitled {
    min-height: 3px;
  }

  h2 {
    flex: 1;
    font-size: var(--title-size);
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
  /* On devices with a mouse, the menu button appears only on hover or focus. */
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
  .caveat {
    flex: none;
    white-space: normal;
  }
  .body {
    flex: 1;
    min-height: 0;
  }
  .value {
    display: grid;
    place-items: center;
    height: 100%;
    margin: 0;
    font-size: 20px;
    font-weight: 600;
  }
  .error {
    max-height: 100%;
    color: var(--bad);
    overflow: auto;
    overflow-wrap: anywhere;
  }
  .note {
    font-size: 11.5px;
  }
</style>
