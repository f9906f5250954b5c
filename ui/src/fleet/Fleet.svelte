<!-- Fleet page: the hosts that run the agent, and the rollout status of remote configurations. -->
<script lang="ts">
  import { get, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import LabelTags from '../components/LabelTags.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';
  import { currentTenant } from '../session.svelte';
  import { ago, poll } from '../time.svelte';
  import { type FleetStatus, formatProblems } from './status';

  const POLL_INTERVAL_MS = 5000;
  const AGENTS_MAX = 200;

  let fleet = $state.raw<FleetStatus>();
  let errorMessage = $state('');
  let filter = $state('');

  const endpoint = $derived(new URL(`t/${encodeURIComponent(currentTenant())}`, document.baseURI).href);

  async function refresh(): Promise<void> {
    const label = filter
      .split(/[\s,]+/)
      .filter(Boolean)
      .map((word) => (word.includes('=') ? word : `instance=${word}`));
    try {
      [fleet, errorMessage] = [
        (await get<FleetStatus>('api/v1/agents', { label, limit: AGENTS_MAX })).data,
        '',
      ];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

<div class="stack">
  <div class="row spread">
    <h1>Fleet</h1>
    <input
      type="search"
      aria-label="Filter"
      placeholder="Host name or role=db"
      onchange={(event) => (filter = event.currentTarget.value)}
    />
  </div>
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
  {#if fleet}
    {#if fleet.silent}
      <Notice kind="bad">{fleet.silent} of {fleet.total} hosts are not reporting.</Notice>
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
              <td colspan="8">{filter ? 'No host matches.' : 'No agent has reported yet.'}</td>
            </tr>{/each}
        </tbody>
      </table>
    </ScrollArea>
    <p class="quiet">
      {#if fleet.total > fleet.agents.length}Showing {fleet.agents.length} of {fleet.total} hosts, unhealthy hosts
        first.{/if}
      To add a host, run <code>saturn-agent --endpoint {endpoint}</code> on it.
    </p>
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
  }
  p,
  .problems {
    overflow-wrap: anywhere;
  }
</style>
