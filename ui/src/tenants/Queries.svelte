<!-- Queries tab: the running queries of all nodes, the most expensive ones, and the slowest recent ones. -->
<script lang="ts">
  import type { QueryReport, RingReport } from '#api';
  import { get, post, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { route, updateQuery } from '../router.svelte';
  import { session } from '../session.svelte';
  import { localTime, poll } from '../time.svelte';
  import QueryCosts from './QueryCosts.svelte';
  import QueryLink from './QueryLink.svelte';

  const POLL_INTERVAL_MS = 5000;
  const ROWS_MAX = 50;
  const ORDERS = { seconds: 'Slowest', samples: 'Most samples', began: 'Newest' };

  let queries = $state.raw<QueryReport[]>();
  const order = $derived(
    (Object.keys(ORDERS) as (keyof typeof ORDERS)[]).find((key) => key === route.query.get('order')) ??
      'seconds',
  );
  let warnings = $state.raw<string[]>([]);
  let errorMessage = $state('');

  async function refresh(): Promise<void> {
    try {
      const { members } = (await get<RingReport>('api/v1/status/ring')).data;
      const failures: string[] = [];
      const list = (node: string) =>
        get<QueryReport[]>('api/v1/status/queries', { node }).then(
          ({ data }) => data,
          (error) => (failures.push(`${node}: ${describeError(error)}`), []),
        );
      for (const { id, state } of members)
        if (state === 'down') failures.push(`${id} is down, so its queries are missing.`);
      const lists = await Promise.all(
        members.filter(({ state }) => state !== 'down').map(({ id }) => list(id)),
      );
      [queries, warnings, errorMessage] = [lists.flat(), failures, ''];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });

  async function cancel({ id }: QueryReport): Promise<void> {
    const node = encodeURIComponent(id.slice(0, id.lastIndexOf('.')));
    await post(`api/v1/admin/queries/${encodeURIComponent(id)}/kill?node=${node}`).then(
      refresh,
      (error) => (errorMessage = describeError(error)),
    );
  }

  const rank = (query: QueryReport) => (order === 'began' ? Date.parse(query.began) : query[order]);
  const sorted = (isRunning: boolean) =>
    (queries ?? []).filter((query) => query.isRunning === isRunning).sort((a, b) => rank(b) - rank(a));
</script>

{#snippet table(label: string, rows: QueryReport[])}
  <ScrollArea {label} isCard>
    <table>
      <thead>
        <tr>
          <th>Query</th><th class="number">Duration</th><th class="number">Samples</th><th>Started</th><th>
            Tenant
          </th><th>By</th><th><span class="hidden">Actions</span></th>
        </tr>
      </thead>
      <tbody>
        {#each rows.slice(0, ROWS_MAX) as query (query.id)}
          <tr>
            <td class="mono query">
              <QueryLink query={query.query} tenants={query.tenants} />
              {#if query.error}<div class="quiet">{query.error}</div>{/if}
            </td>
            <td class="number">{formatValue(query.seconds, 's')}</td>
            <td class="number">{query.isRunning ? '–' : formatValue(query.samples)}</td>
            <td>{localTime(Date.parse(query.began) / 1000).slice(5)}</td>
            <td>{query.tenants.join(', ')}</td>
            <td>{query.by}</td>
            <td>
              {#if query.isRunning && session.caller?.operates}<button
                  class="small danger"
                  onclick={() => cancel(query)}
                >
                  Cancel
                </button>{/if}
            </td>
          </tr>
        {:else}<tr><td colspan="7">No {label.toLowerCase()}.</td></tr>{/each}
      </tbody>
    </table>
  </ScrollArea>
  {#if rows.length > ROWS_MAX}<p class="quiet">
      The first {ROWS_MAX} of {rows.length.toLocaleString('en')} queries.
    </p>{/if}
{/snippet}

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
{#if queries}
  <h2>Running queries</h2>
  {@render table('Running queries', sorted(true))}
  <QueryCosts />
  <div class="row spread">
    <h2>Recent queries</h2>
    <select
      aria-label="Order"
      value={order}
      onchange={(event) => updateQuery({ order: event.currentTarget.value })}
    >
      {#each Object.entries(ORDERS) as [key, name] (key)}<option value={key}>{name} first</option>{/each}
    </select>
  </div>
  {@render table('Recent queries', sorted(false))}
{:else if !errorMessage}<Loading />{/if}

<style>
  td {
    white-space: nowrap;
  }

  .query {
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
