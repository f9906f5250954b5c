<!-- Service map tab: the calls between services, as a diagram and a table. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import { matchesFilter } from '../components/filter';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { time } from '../time.svelte';
  import { type Call, fetchCalls, layOut, SERVICE_SIZE } from './calls';

  /** More calls make the diagram slow and unreadable. */
  const CALLS_MAX = 100;
  const NAME_LENGTH_MAX = 18;
  /** Calls with a larger share of failures are highlighted. */
  const FAILED_RATIO_MAX = 0.01;

  let filter = $state('');
  const request = $derived(fetchCalls(time.range));

  const matching = (calls: Call[]) =>
    calls.filter(({ client, server }) => matchesFilter(`${client} ${server}`, filter));
  const rateOf = ({ rate }: Call) => `${formatValue(rate)}/s`;
  const failuresOf = ({ failedRatio }: Call) => formatValue(failedRatio, 'percentunit', 1);
  const isFailing = ({ failedRatio }: Call) => failedRatio > FAILED_RATIO_MAX;
</script>

<div class="row"><input bind:value={filter} placeholder="Filter" aria-label="Filter the services" /></div>
{#await request}
  <Loading />
{:then { calls, warnings }}
  {const all = $derived(matching(calls))}
  {const shown = $derived(all.slice(0, CALLS_MAX))}
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if all.length > CALLS_MAX}
    <Notice>
      Showing the {CALLS_MAX} most frequent of {all.length} calls. Use the filter to see others.
    </Notice>
  {/if}
  {#if shown.length}
    {const { width, height, services, edges } = $derived(layOut(shown))}
    <ScrollArea label="Service map" isCard>
      <svg
        {width}
        {height}
        role="img"
        aria-label="Map of {services.length} services. Their calls are in the table below."
      >
        <marker id="arrow" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="6" markerHeight="6" orient="auto">
          <path d="M0 0 8 4 0 8Z" />
        </marker>
        {#each edges as { call, points, label }, index (index)}
          <g class={['call', { failing: isFailing(call) }]}>
            <polyline points={points.map(({ x, y }) => `${x},${y}`).join(' ')} marker-end="url(#arrow)" />
            <text {...label}>{rateOf(call)}{isFailing(call) ? `, ${failuresOf(call)} failed` : ''}</text>
          </g>
        {/each}
        {#each services as { name, x, y } (name)}
          <g>
            <title>{name}</title>
            <rect x={x - SERVICE_SIZE.width / 2} y={y - SERVICE_SIZE.height / 2} {...SERVICE_SIZE} rx="8" />
            <text {x} {y}>
              {name.length > NAME_LENGTH_MAX ? `${name.slice(0, NAME_LENGTH_MAX - 1)}…` : name}
            </text>
          </g>
        {/each}
      </svg>
    </ScrollArea>
    <ScrollArea label="Calls" isCard>
      <table>
        <thead>
          <tr>
            <th>Client</th>
            <th>Server</th>
            <th class="number">Requests</th>
            <th class="number">Failed</th>
            <th class="number">Mean duration</th>
          </tr>
        </thead>
        <tbody>
          {#each shown as call (call)}
            <tr>
              <td>{call.client}</td>
              <td>{call.server}</td>
              <td class="number">{rateOf(call)}</td>
              <td class="number"><span class={{ 'tag bad': isFailing(call) }}>{failuresOf(call)}</span></td>
              <td class="number">{call.meanSeconds ? formatValue(call.meanSeconds, 's') : ''}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </ScrollArea>
  {:else if calls.length}<Notice>No services match the filter.</Notice>
  {:else}
    <Notice>
      No calls in this time range. The map needs <code>traces_service_graph_request_total</code>, from the
      service graph connector of the OpenTelemetry Collector.
    </Notice>
  {/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  svg {
    display: block;
    margin: 12px auto;
  }
  marker {
    fill: var(--strong-line);
  }
  polyline {
    fill: none;
    stroke: var(--strong-line);
    stroke-width: 1.5;
  }
  rect {
    fill: var(--accent-ground);
    stroke: var(--accent);
  }
  text {
    fill: var(--text);
    font-size: 13px;
    text-anchor: middle;
    dominant-baseline: central;
  }
  .call text {
    stroke: var(--surface);
    stroke-width: 6;
    paint-order: stroke;
    font-size: 11.5px;
  }
  .failing polyline {
    stroke: var(--bad);
  }
  .failing text {
    fill: var(--bad);
  }
</style>
