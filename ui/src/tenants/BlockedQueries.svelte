<!-- Lists the queries that are blocked for the current tenant, and blocks or unblocks them. -->
<script lang="ts">
  import type { BlockedQueryReport, TenantReport } from '#api';
  import { get, post, describeError } from '../api/client';
  import { isConflict } from '../api/conditional';
  import { Action } from '../components/action.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';

  const EMPTY: BlockedQueryReport = { pattern: '', isRegex: false, reason: '' };

  let rules = $state.raw<BlockedQueryReport[]>([]);
  let draft = $state({ ...EMPTY });
  let errorMessage = $state('');
  const unblocking = new Action();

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
    } catch (error) {
      if (isConflict(error)) await load();
      throw error;
    }
  }
</script>

<h2>Blocked queries</h2>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if unblocking.error}<Notice kind="bad">{unblocking.error.message}</Notice>{/if}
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
            <td>
              <button class="small" onclick={() => unblocking.run(() => change('remove', rule))}>
                Unblock
              </button>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
{/if}
<Form
  action="Block query"
  onsubmit={() => change('add', draft)}
  onsaved={() => (draft = { ...EMPTY })}
  isChanged={draft.pattern !== ''}
>
  <Field
    label="Query to block"
    name={draft.isRegex ? 'regex' : 'query'}
    class="mono"
    bind:value={draft.pattern}
    required
  />
  <label class="row"><input type="checkbox" bind:checked={draft.isRegex} /> Regular expression</label>
  <Field label="Reason" name="reason" bind:value={draft.reason} required />
</Form>
