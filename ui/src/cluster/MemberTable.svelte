<!-- Table of cluster members with their actions. Every action shows its plan before it runs. -->
<script lang="ts">
  import Ellipsis from '@lucide/svelte/icons/ellipsis';
  import type { MemberReport, RingReport } from '#api';
  import { asCards } from '../components/cards';
  import Menu from '../components/Menu.svelte';
  import { session } from '../session.svelte';
  import { ago } from '../time.svelte';
  import PlanDialog from './PlanDialog.svelte';
  import { filterMembers, membershipOf } from './members';

  let { ring, onchange }: { ring: RingReport; onchange: () => void } = $props();

  let pendingAction = $state.raw<{ action: string; title: string; parameters: Record<string, string> }>();
  const STATE_CLASSES: Record<string, string> = {
    alive: 'good',
    suspect: 'warn',
    down: 'bad',
    unknown: 'warn',
  };

  function openPlan(action: string, member: MemberReport): void {
    const titles: Record<string, string> = { drain: 'Drain', undrain: 'Undrain', forget: 'Remove' };
    pendingAction = { action, title: `${titles[action]} ${member.id}`, parameters: { node: member.id } };
  }
  const candidates = $derived(ring.members.filter(({ standing }) => standing === 'stranger'));

  /** Clusters with more nodes get a filter. */
  const UNFILTERED_MAX = 12;
  let filter = $state('');
  const hasCells = $derived(ring.members.some(({ cell }) => (cell ?? 0) > 1));
  const shown = $derived(filterMembers(ring.members, filter));
</script>

{#if ring.cells < ring.possibleCells}
  <p class="quiet">
    The cluster has {ring.cells} of {ring.possibleCells} possible cells. With more cells, fewer pairs of failed
    nodes can stop a shard.
    {#if session.caller?.operates}
      <button
        class="small"
        onclick={() => (pendingAction = { action: 'cells', title: 'Form cells', parameters: {} })}
      >
        Form cells …
      </button>
    {/if}
  </p>
{/if}
{#if ring.members.length > UNFILTERED_MAX || filter}
  <p>
    <input
      type="search"
      aria-label="Filter nodes"
      placeholder="Node, zone, health or cell"
      bind:value={filter}
    />
    <span class="quiet">{shown.length} of {ring.members.length} nodes</span>
  </p>
{/if}
<!-- svelte-ignore a11y_no_noninteractive_tabindex (scrollable regions must be reachable by keyboard) -->
<section class="card scroll" aria-label="Nodes" tabindex="0" {@attach asCards}>
  <table>
    <thead>
      <tr>
        <th>Node</th><th>Zone</th>{#if hasCells}<th class="number">Cell</th>{/if}<th>Health</th><th>
          Membership
        </th><th class="number">Shards</th><th> Version </th><th>Address</th><th>
          <span class="hidden">Actions</span>
        </th>
      </tr>
    </thead>
    <tbody>
      {#each shown as member (member.id)}
        <tr>
          <td>
            <b>{member.id}</b>{#each member.problems as problem (problem)}<div class="problem">
                {problem}
              </div>{/each}
          </td>
          <td>{member.zone}</td>
          {#if hasCells}<td class="number">{member.cell ?? '–'}</td>{/if}
          <td>
            <span class="tag {STATE_CLASSES[member.state] ?? ''}">{member.state}</span>
            {#if member.since}<span class="quiet">{ago(member.since)}</span>{/if}
          </td>
          <td>{membershipOf(member)}</td>
          <td class="number">
            {member.shardsOwned}{#if member.shardsComing || member.shardsLeaving}<span class="quiet">
                (+{member.shardsComing} −{member.shardsLeaving})
              </span>{/if}
          </td>
          <td>{member.version ?? '–'}</td>
          <td class="mono">{member.httpAddress ?? '–'}</td>
          <td>
            {#if session.caller?.operates && ['active', 'draining'].includes(member.standing)}
              <Menu label="Actions for {member.id}" side="right" kind="plain small icon">
                {#snippet button()}<Ellipsis size={16} />{/snippet}
                {#snippet children(close)}
                  {#if member.standing === 'active'}
                    <button class="item" onclick={() => (close(), openPlan('drain', member))}>
                      Drain: move its data to other nodes …
                    </button>
                  {:else}
                    <button class="item" onclick={() => (close(), openPlan('undrain', member))}>
                      Undrain: give it shards again …
                    </button>
                  {/if}
                  {#each candidates as candidate (candidate.id)}
                    <button
                      class="item"
                      onclick={() => {
                        close();
                        const parameters = { old: member.id, new: candidate.id };
                        pendingAction = {
                          action: 'replace',
                          title: `Replace ${member.id} with ${candidate.id}`,
                          parameters,
                        };
                      }}
                    >
                      Replace with {candidate.id} …
                    </button>
                  {/each}
                  <button class="item" onclick={() => (close(), openPlan('forget', member))}>
                    Remove from the cluster …
                  </button>
                {/snippet}
              </Menu>
            {/if}
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</section>
{#if pendingAction}<PlanDialog
    {...pendingAction}
    onclose={() => ((pendingAction = undefined), onchange())}
  />{/if}

<style>
  .problem {
    color: var(--bad);
    font-size: 12.5px;
  }
  /* Keeps the menu of the last row visible. */
  section {
    overflow: visible;
  }
  @media (min-width: 641px) and (max-width: 820px) {
    section {
      overflow: auto;
    }
  }
</style>
