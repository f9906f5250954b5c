<!-- Page of one SLO: attainment, error budget and burn rate, with annotations and exemplars of bad events. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import type { SloStatus } from '#api';
  import { fetchAnnotations } from '../api/annotations';
  import { describeError } from '../api/client';
  import { fetchExemplars } from '../api/exemplars';
  import { canvasColours } from '../charts/colours';
  import type { Exemplar } from '../charts/exemplars';
  import type { Annotation } from '../charts/overlays';
  import { seriesName } from '../charts/series';
  import LabelTags from '../components/LabelTags.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { link } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { tick, time, type TimeRange } from '../time.svelte';
  import { queryBudget, queryBurnRate } from './slo-queries';
  import SloEditor from './SloEditor.svelte';
  import SloGraph from './SloGraph.svelte';
  import SloState from './SloState.svelte';
  import { fetchSlos, formatBudget, formatBurnRate, formatPeriod, formatShare, type SloName } from './slos';

  let { service, name }: SloName = $props();

  const SERIES_MAX = 10;
  let slo = $state.raw<SloStatus>();
  let annotations = $state.raw<Annotation[]>([]);
  let exemplars = $state.raw<Exemplar[]>([]);
  let errorMessage = $state('');
  let isEditing = $state(false);

  async function load(range: TimeRange, signal: AbortSignal): Promise<void> {
    const [found] = await fetchSlos({ service, name, time: range.end });
    if (signal.aborted) return;
    [slo, errorMessage] = [found, found ? (found.error ?? '') : 'This SLO does not exist.'];
    if (!found) return;
    const overlays = await Promise.all([
      fetchAnnotations(range, signal),
      fetchExemplars(found.exemplarQuery, range, signal),
    ]);
    if (!signal.aborted) [annotations, exemplars] = overlays;
  }

  $effect(() => {
    const controller = new AbortController();
    load(time.range, controller.signal).catch((error) => (errorMessage = describeError(error)));
    return () => controller.abort();
  });

  const worst = $derived([...(slo?.series ?? [])].sort((a, b) => a.budgetRemaining - b.budgetRemaining));
</script>

<div class="row spread">
  <h1><a href={link('services')}>SLOs</a> / {service} / {name}</h1>
  <div class="row">
    {#if slo && hasScope('rules')}
      <button onclick={() => (isEditing = true)}><Pencil size={14} /> Edit</button>
    {/if}
    <TimePicker />
  </div>
</div>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if slo}
  {const shown = $derived(slo)}
  <div class="row">
    <span>
      {slo.description} The objective is {formatShare(slo.objective, slo)}
      {formatPeriod(slo)}.
    </span>
    <SloState {slo} />
  </div>
  {#each worst.slice(0, SERIES_MAX) as { labels, attainment, budgetRemaining, burnRate } (seriesName(labels))}
    {#if worst.length > 1}<LabelTags {labels} />{/if}
    <dl>
      <div class="card">
        <dt>Attainment</dt>
        <dd>{formatShare(attainment, slo)}</dd>
      </div>
      <div class="card">
        <dt>Error budget left</dt>
        <dd class={{ exhausted: budgetRemaining <= 0 }}>{formatBudget(budgetRemaining)}</dd>
      </div>
      <div class="card">
        <dt>Burn rate (1h)</dt>
        <dd>{formatBurnRate(burnRate)}</dd>
      </div>
    </dl>
  {/each}
  {#if worst.length > SERIES_MAX}
    <p class="quiet">and {worst.length - SERIES_MAX} series with more budget</p>
  {/if}
  <SloGraph
    title="Burn rate (1h)"
    load={(range, signal) => queryBurnRate(shown, range, signal)}
    options={{ min: 0, softMax: 1.2, annotations, thresholds: [{ value: 1, colour: canvasColours().warn }] }}
    {exemplars}
  />
  <SloGraph
    title="Error budget left {formatPeriod(shown)}"
    load={(range, signal) => queryBudget(shown, range, signal)}
    options={{
      unit: 'percentunit',
      softMin: 0,
      max: 1,
      annotations,
      thresholds: [{ value: 0, colour: canvasColours().bad }],
    }}
  />
{:else if !errorMessage}<Loading />{/if}
{#if isEditing}<SloEditor slo={{ service, name }} onclose={() => ((isEditing = false), tick())} />{/if}

<style>
  h1 {
    overflow-wrap: anywhere;
  }
  dl {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(150px, 1fr));
    gap: 12px;
    margin: 0;
  }
  dl > div {
    padding: 12px;
  }
  dt {
    color: var(--quiet);
  }
  dd {
    margin: 0;
    font-size: 26px;
    font-weight: 600;
  }
  .exhausted {
    color: var(--bad);
  }
</style>
