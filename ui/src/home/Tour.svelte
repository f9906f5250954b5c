<!-- Guided tour of `saturn demo`, in which a simulated shop has an incident. -->
<script lang="ts">
  import { describeError, send } from '../api/client';
  import { fetchAnnotations } from '../api/annotations';
  import { queryRange } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import type { Annotation } from '../charts/overlays';
  import { toColumns, type Columns } from '../charts/series';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { localTime, poll } from '../time.svelte';

  interface DemoState {
    nodes: { id: string; zone: string; startsInSeconds: number | null }[];
    isShopBroken: boolean;
    messages: { time: string; status: string; alert: string; summary: string }[];
  }
  const POLL_INTERVAL_MS = 2000;
  const RANGE = 900;
  const STEP = 5;
  const ERROR_RATE_QUERY =
    '100 * sum by (service) (rate(http_requests_total{job="shop", code="500"}[1m])) / sum by (service) (rate(http_requests_total{job="shop"}[1m]))';

  let demo = $state.raw<DemoState>();
  let errors = $state.raw<Columns>();
  let annotations = $state.raw<Annotation[]>([]);
  let isComplete = $state(true);
  let errorMessage = $state('');

  async function refresh(): Promise<void> {
    try {
      demo = (await (await send('demo/state')).json()) as DemoState;
      const end = Date.now() / 1000;
      const range = { start: end - RANGE, end };
      const response = await queryRange(ERROR_RATE_QUERY, range, STEP);
      errors = toColumns(
        response.data.result,
        response.times,
        response.data.result.map(({ metric }) => metric.service ?? ''),
      );
      isComplete = !response.isIncomplete;
      annotations = await fetchAnnotations(range);
      errorMessage = '';
    } catch (error) {
      errors = undefined;
      errorMessage = describeError(error);
    }
  }
  async function runAction(path: string): Promise<void> {
    await send(path, { method: 'POST' }).catch((error: unknown) => (errorMessage = describeError(error)));
    await refresh();
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

<div>
  <h1>Demo: a web shop monitored by three nodes</h1>
  <p class="quiet">
    One minute after startup, the payment service slows down. An alert fires and Saturn sends a notification.
  </p>
</div>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
<div class="tour">
  <section class="card stack shop" aria-label="Error rate">
    <div class="row spread">
      <h2>Error rate by service</h2>
      {#if demo?.isShopBroken}<button class="small" onclick={() => runAction('demo/shop/repair')}>
          Fix payments
        </button>
      {:else}<button class="small" onclick={() => runAction('demo/shop/break')}>
          Slow down payments
        </button>{/if}
    </div>
    {#if errors}<div class="errors">
        <Graph
          data={errors}
          options={{ unit: 'percent', min: 0, annotations, isIncomplete: !isComplete }}
          legend={{ kind: 'list', summaries: [] }}
        />
      </div>{/if}
    <div class="row">
      <a href={link('explore', { q: ERROR_RATE_QUERY })}>Run this query</a>
      <a href={link('dashboards/services')}>Open the dashboard</a>
      <a href={link('alerts')}>View alerts</a>
    </div>
  </section>
  <section class="card stack" aria-label="Nodes">
    <h2>Stop a node</h2>
    <p class="quiet">
      Query results stay complete because every sample is on at least two of the three nodes. The node
      restarts after 30 seconds.
    </p>
    {#each demo?.nodes ?? [] as { id, zone, startsInSeconds } (id)}
      <div class="row spread">
        <span><b>{id}</b> <span class="quiet">{zone}</span></span>
        {#if startsInSeconds === null}<button
            class="small danger"
            aria-label="Stop {id}"
            onclick={() => runAction(`demo/nodes/${id}/stop`)}
          >
            Stop
          </button>
        {:else}<span class="tag bad">restarts in {startsInSeconds} s</span>{/if}
      </div>
    {/each}
    <span class="tag whole {isComplete ? 'good' : 'warn'}">
      {isComplete ? 'query results are complete' : 'samples may be missing'}
    </span>
  </section>
  <section class="card stack" aria-label="Notifications">
    <h2>Notifications</h2>
    <div class="inbox" role="log">
      {#each demo?.messages.slice(0, 6) ?? [] as { time, status, alert, summary }, index (index)}
        <div>
          <span class="tag {status === 'firing' ? 'bad' : 'good'}">{status}</span> <b>{alert}</b>
          <span class="quiet">{localTime(Date.parse(time) / 1000).slice(11)}</span>
          <div>{summary}</div>
        </div>
      {:else}<p class="quiet">No notifications yet.</p>{/each}
    </div>
  </section>
</div>

<style>
  .tour {
    display: grid;
    grid-template-columns: minmax(0, 2fr) minmax(0, 1fr);
    gap: 12px;
  }
  section {
    padding: 14px 16px;
  }
  .shop {
    grid-row: span 2;
  }
  .errors {
    flex: 1;
    min-height: 250px;
  }
  .row {
    gap: 8px 16px;
  }
  .whole {
    align-self: start;
  }
  .inbox {
    display: flex;
    flex-direction: column;
    gap: 10px;
  }
  @media (max-width: 820px) {
    .tour {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
