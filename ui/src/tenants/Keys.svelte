<!-- The keys of programs: who may do what, and when that was used. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import { get, post, reason } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { ago } from '../time.svelte';

  interface Key {
    id: string;
    name: string;
    scopes: string[];
    tenants: string[] | null;
    expires: string | null;
    lastUsed: string | null;
  }
  const SCOPES = ['read', 'write', 'rules', 'admin'];

  let keys = $state.raw<Key[]>([]);
  let mistake = $state('');
  let isMaking = $state(false);
  let made = $state('');
  let name = $state('');
  let scopes = $state(['read']);
  let tenant = $state(currentTenant());
  let expires = $state('365d');

  async function look(): Promise<void> {
    try {
      keys = (await get<Key[]>('api/v1/admin/keys')).data;
    } catch (error) {
      mistake = reason(error);
    }
  }
  void look();

  async function make(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    try {
      const asked = {
        name,
        scope: scopes,
        tenant: tenant || undefined,
        all_tenants: tenant ? undefined : 'true',
        expires: expires || undefined,
      };
      made = (await post<{ key: string }>('api/v1/admin/keys', asked)).data.key;
      mistake = '';
      void look();
    } catch (error) {
      mistake = reason(error);
    }
  }

  async function revoke({ id, name }: Key): Promise<void> {
    if (!confirm(`Revoke the key ${name}? Programs that use it are refused from now on.`)) return;
    try {
      await post(`api/v1/admin/keys/${id}/revoke`);
      void look();
    } catch (error) {
      mistake = reason(error);
    }
  }
</script>

<div><button onclick={() => ((isMaking = true), (made = ''))}><Plus size={16} /> New key</button></div>
{#if mistake && !isMaking}<Notice kind="bad">{mistake}</Notice>{/if}
{#if keys.length}
  <Wide label="Keys" isCard>
    <table>
      <thead>
        <tr>
          <th>Name</th><th>May</th><th>Tenants</th><th>Until</th><th>Last used</th><th>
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
            <td>{key.tenants?.join(', ') ?? 'all'}</td>
            <td>{key.expires?.slice(0, 10) ?? 'for ever'}</td>
            <td>{key.lastUsed ? `${ago(key.lastUsed)} ago` : 'never'}</td>
            <td><button class="small danger" onclick={() => revoke(key)}>Revoke</button></td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Wide>
{:else}<Notice>
    There are no keys yet. Prometheus and Grafana need one if they run on another host.
  </Notice>{/if}

{#if isMaking}
  <Dialog title="New key" onclose={() => (isMaking = false)}>
    {#if made}
      <div class="stack">
        <Notice kind="good">Keep it now: nobody can see it again.</Notice>
        <pre class="card made">{made}</pre>
        <button onclick={() => navigator.clipboard.writeText(made)}>Copy</button>
      </div>
    {:else}
      <form class="stack" onsubmit={make}>
        <label class="field">
          For <input bind:value={name} required placeholder="Prometheus of payments" />
        </label>
        <fieldset class="row">
          <legend>It may</legend>
          {#each SCOPES as scope (scope)}<label class="row">
              <input type="checkbox" bind:group={scopes} value={scope} />
              {scope}
            </label>{/each}
        </fieldset>
        <label class="field">Tenant, or nothing for all <input bind:value={tenant} /></label>
        <label class="field">
          For how long, or nothing for ever <input bind:value={expires} placeholder="365d" />
        </label>
        {#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
        <button class="primary" disabled={!scopes.length}>Make the key</button>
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
  .made {
    padding: 12px;
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
