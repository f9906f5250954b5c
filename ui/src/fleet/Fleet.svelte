<!-- Fleet page: the hosts that run the agent, and the rollout status of remote configurations. -->
<script lang="ts">
  import type { FleetPage } from '#api';
  import { get, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import LabelTags from '../components/LabelTags.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import AgentSetup from '../home/AgentSetup.svelte';
  import { link, linkWith, route, updateQuery } from '../router.svelte';
  import { ago, localTime, poll } from '../time.svelte';
  import { formatProblems, parseFilter } from './status';

  const POLL_INTERVAL_MS = 5000;
  const PAGE_SIZE = 200;

  let fleet = $state.raw<FleetPage>();
  let loadedAt = $state(0);
  let errorMessage = $state('');

  const filter = $derived(route.query.get('filter') ?? '');
  const onlySilent = $derived(route.query.get('silent') === 'true');
  const after = $derived(route.query.get('after') ?? undefined);
  const count = (number: number) => number.toLocaleString('en');

  $effect(() => {
    const parameters = { ...parseFilter(filter), silent: String(onlySilent), after, limit: PAGE_SIZE };
    const controller = new AbortController();
    let isLoading = false;

    async function refresh(): Promise<void> {
      if (isLoading) return;
      isLoading = true;
      try {
        fleet = (await get<FleetPage>('api/v1/agents', parameters, controller.signal)).data;
        loadedAt = Date.now() / 1000;
        errorMessage = '';
      } catch (error) {
        if (!controller.signal.aborted) errorMessage = describeError(error);
      }
      isLoading = false;
    }

    fleet = undefined;
    errorMessage = '';
    void refresh();
    const stopPolling = poll(refresh, POLL_INTERVAL_MS);
    return () => (stopPolling(), controller.abort());
  });

  const search = (query: Record<string, string>) => updateQuery({ ...query, after: undefined }, true);
</script>

<div class="stack">
  <div class="row spread">
    <h1>Fleet</h1>
    <div class="row">
      <label class="row">
        <input
          type="checkbox"
          checked={onlySilent}
          onchange={(event) => search({ silent: event.currentTarget.checked ? 'true' : '' })}
        /> Only hosts that do not report
      </label>
      <input
        type="search"
        aria-label="Filter"
        placeholder="Name or role=db"
        value={filter}
        onchange={(event) => search({ filter: event.currentTarget.value })}
      />
    </div>
  </div>
  {#if errorMessage}
    <Notice kind="bad">
      {errorMessage}{fleet ? `\nThe hosts are shown as of ${localTime(loadedAt)}.` : ''}
    </Notice>
  {:else if !fleet}<Loading />{/if}
  {#if fleet}
    {#if fleet.silent}
      <Notice kind="bad">{count(fleet.silent)} of {count(fleet.total)} hosts are not reporting.</Notice>
    {/if}
    {#each fleet.configs.filter((config) => config.reason) as config (config.id)}
      <Notice kind="warn">The rollout of {config.id} stopped because of {config.reason}</Notice>
    {/each}
    {#if fleet.configs.length}
      <ScrollArea label="Remote configurations" isCard>
        <table>
          <thead>
            <tr>
              <th>Remote configuration</th><th>Selector</th><th>Rollout</th><th class="number">Running</th><th
                class="number"
              >
                Failed
              </th><th>Author</th>
            </tr>
          </thead>
          <tbody>
            {#each fleet.configs as config (config.id)}
              <tr>
                <td>{config.id}</td>
                <td>
                  {#if Object.keys(config.selector).length}<LabelTags
                      labels={config.selector}
                    />{:else}all{/if}
                </td>
                <td>
                  <span class={['tag', { good: config.state === 'done', warn: config.reason }]}>
                    {config.state}
                  </span>
                </td>
                <td class="number">{config.running} of {config.agents}</td>
                <td class="number">{config.failed}</td>
                <td>{config.by}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      </ScrollArea>
    {/if}
    <ScrollArea label="Hosts" isCard>
      <table>
        <thead>
          <tr>
            <th>Host</th><th>Last seen</th><th>OS</th><th class="number">Targets up</th><th class="number">
              Pending samples
            </th>
            <th class="number">Clock offset</th><th>Configuration</th><th>Labels and tags</th>
          </tr>
        </thead>
        <tbody>
          {#each fleet.agents as agent (agent.name)}
            <tr>
              <td><a href={link('dashboards/hosts', { 'var-instance': agent.name })}>{agent.name}</a></td>
              <td>
                <span class={['tag', agent.isSilent ? 'bad' : 'good']}>
                  {agent.isSilent ? 'not reporting' : 'up'}
                </span>
                {ago(new Date(agent.lastSeenMs).toISOString())}
              </td>
              <td>
                {agent.facts.os}
                {#if agent.facts.version}<span class="quiet">agent {agent.facts.version}</span>{/if}
              </td>
              <td class="number">{agent.targetsUp} of {agent.targetsUp + agent.targetsDown}</td>
              <td class="number">{formatValue(agent.waitingSamples)}</td>
              <td class="number">{formatValue(agent.clockOffsetMs, 'ms')}</td>
              <td>
                {agent.running ?? 'local'}
                {#if agent.isOnProbation}<span class="tag accent">in trial period</span>{/if}
              </td>
              <td><LabelTags labels={{ ...agent.labels, ...agent.tags }} /></td>
            </tr>
            {#if formatProblems(agent)}<tr>
                <td class="problems"></td><td colspan="7" class="quiet problems">{formatProblems(agent)}</td>
              </tr>{/if}
          {:else}<tr>
              <td colspan="8">
                {filter || onlySilent || after ? 'No host matches.' : 'No agent has reported yet.'}
              </td>
            </tr>{/each}
        </tbody>
      </table>
    </ScrollArea>
    {#if after || fleet.next}
      <nav class="row" aria-label="Pages of hosts">
        <span class="quiet">
          Showing {fleet.agents.length} of {count(fleet.total)} hosts, unhealthy hosts first.
        </span>
        {#if after}<a class="button" href={linkWith({ after: undefined })}>First page</a>{/if}
        {#if fleet.next}<a class="button" href={linkWith({ after: fleet.next })}>Next page</a>{/if}
      </nav>
    {/if}
    <AgentSetup />
  {/if}
</div>

<style>
  td {
    white-space: nowrap;
  }
  .problems {
    padding-top: 0;
    border-top: 0;
    white-space: pre-line;
    overflow-wrap: anywhere;
  }
</style>
