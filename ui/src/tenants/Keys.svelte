<!-- Keys tab: lists, creates and revokes API keys. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import { get, post, describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { ago } from '../time.svelte';

  interface ApiKey {
    id: string;
    name: string;
    scopes: string[];
    tenants: string[] | null;
    selectors: string[];
    expires: string | null;
    lastUsed: string | null;
  }
  const SCOPES = ['read', 'write', 'rules', 'admin'];

  let keys = $state.raw<ApiKey[]>([]);
  let errorMessage = $state('');
  let isCreating = $state(false);
  let createdKey = $state('');
  let name = $state('');
  let scopes = $state(['read']);
  let tenant = $state(currentTenant());
  let expires = $state('365d');
  let selector = $state('');
  const isReadOnly = $derived(scopes.length === 1 && scopes[0] === 'read');

  async function refresh(): Promise<void> {
    try {
      keys = (await get<ApiKey[]>('api/v1/admin/keys')).data;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  void refresh();

  async function create(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    try {
      const parameters = {
        name,
        scope: scopes,
        tenant: tenant || undefined,
        all_tenants: tenant ? undefined : 'true',
        expires: expires || undefined,
        selector: (isReadOnly && selector.trim()) || undefined,
      };
      createdKey = (await post<{ key: string }>('api/v1/admin/keys', parameters)).data.key;
      errorMessage = '';
      void refresh();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  async function revoke({ id, name }: ApiKey): Promise<void> {
    if (!confirm(`Revoke the API key ${name}? Requests that use it will be rejected.`)) return;
    try {
      await post(`api/v1/admin/keys/${id}/revoke`);
      void refresh();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

<div>
  <button onclick={() => ((isCreating = true), (createdKey = ''))}><Plus size={16} /> New API key</button>
</div>
{#if errorMessage && !isCreating}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if keys.length}
  <ScrollArea label="API keys" isCard>
    <table>
      <thead>
        <tr>
          <th>Name</th><th>Scopes</th><th>Tenants</th><th>Expires</th><th>Last used</th><th>
            <span class="hidden">Actions</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {#each keys as key (key.id)}
          <tr>
            <td>
              <b>{key.name}</b>
              <div class="quiet mono">{key.id}</div>
            </td>
            <td>{key.scopes.join(', ')}</td>
            <td>
              {key.tenants?.join(', ') ?? 'all'}
              {#each key.selectors as text, index (index)}<div class="quiet mono">{text}</div>{/each}
            </td>
            <td>{key.expires?.slice(0, 10) ?? 'never'}</td>
            <td>{key.lastUsed ? `${ago(key.lastUsed)} ago` : 'never'}</td>
            <td><button class="small danger" onclick={() => revoke(key)}>Revoke</button></td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
{:else}<Notice>
    No API keys yet. Remote clients such as Prometheus and Grafana need one to authenticate.
  </Notice>{/if}

{#if isCreating}
  <Dialog title="New API key" onclose={() => (isCreating = false)}>
    {#if createdKey}
      <div class="stack">
        <Notice kind="good">Copy the key now. It will not be shown again.</Notice>
        <pre class="card created">{createdKey}</pre>
        <button onclick={() => navigator.clipboard.writeText(createdKey)}>Copy</button>
      </div>
    {:else}
      <form class="stack" onsubmit={create}>
        <label class="field">
          Name <input bind:value={name} required placeholder="payments-prometheus" />
        </label>
        <fieldset class="row">
          <legend>Scopes</legend>
          {#each SCOPES as scope (scope)}<label class="row">
              <input type="checkbox" bind:group={scopes} value={scope} />
              {scope}
            </label>{/each}
        </fieldset>
        <label class="field">Tenant (empty: all) <input bind:value={tenant} /></label>
        {#if isReadOnly}
          <label class="field">
            Series selector (empty: all series) <input
              bind:value={selector}
              placeholder={'{team="checkout"}'}
            />
          </label>
        {/if}
        <label class="field">
          Expires after (empty: never) <input bind:value={expires} placeholder="365d" />
        </label>
        {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
        <button class="primary" disabled={!scopes.length}>Create key</button>
      </form>
    {/if}
  </Dialog>
{/if}

<style>
  fieldset {
    gap: 16px;
    margin: 0;
    padding: 6px 12px 10px;
    border: 1px solid var(--line);
    border-radius: 8px;
  }
  .created {
    padding: 12px;
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
