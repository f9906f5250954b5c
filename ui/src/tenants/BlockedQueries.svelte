<!-- Lists the queries that are blocked for the current tenant, and blocks or unblocks them. -->
<script lang="ts">
  import type { BlockedQueryReport, TenantReport } from '#api';
  import { get, post, describeError } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { isConflict } from './conflict';

  const EMPTY: BlockedQueryReport = { pattern: '', isRegex: false, reason: '' };

  let rules = $state.raw<BlockedQueryReport[]>([]);
  let draft = $state({ ...EMPTY });
  let errorMessage = $state('');

  async function load(): Promise<void> {
    try {
      rules = (await get<TenantReport>(`api/v1/admin/tenants/${encodeURIComponent(currentTenant())}`)).data
        .blockedQueries;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  $effect(() => void load());

  /** Adds a rule only if it is absent, and removes one only if it is as shown. */
  async function change(
    action: 'add' | 'remove',
    { pattern, isRegex, reason }: BlockedQueryReport,
  ): Promise<void> {
    const parameters = {
      tenant: currentTenant(),
      [isRegex ? 'regex' : 'query']: pattern,
      reason,
      expect_reason: action === 'add' ? '' : reason,
    };
    try {
      rules = (await post<TenantReport>(`api/v1/admin/blocked_queries/${action}`, parameters)).data
        .blockedQueries;
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
      if (isConflict(error)) await load();
    }
  }

  async function block(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    await change('add', draft);
    if (!errorMessage) draft = { ...EMPTY };
  }
</script>

<h2>Blocked queries</h2>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if rules.length}
  <ScrollArea label="Blocked queries" isCard>
    <table>
      <thead>
        <tr><th>Query</th><th>Match</th><th>Reason</th><th><span class="hidden">Actions</span></th></tr>
      </thead>
      <tbody>
        {#each rules as rule, index (index)}
          <tr>
            <td class="mono">{rule.pattern}</td>
            <td>{rule.isRegex ? 'regex' : 'exact'}</td>
            <td>{rule.reason}</td>
            <td><button class="small" onclick={() => change('remove', rule)}>Unblock</button></td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
{/if}
<form class="row" onsubmit={block}>
  <input class="mono" bind:value={draft.pattern} aria-label="Query to block" placeholder="Query" required />
  <input bind:value={draft.reason} aria-label="Reason" placeholder="Reason" required />
  <label class="row"><input type="checkbox" bind:checked={draft.isRegex} /> Regular expression</label>
  <button>Block query</button>
</form>
