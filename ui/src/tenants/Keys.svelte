<!-- Keys tab: lists, creates and revokes API keys. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import type { KeyReport } from '#api';
  import { post, describeError } from '../api/client';
  import { Action } from '../components/action.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { session } from '../session.svelte';
  import { localTime, timeAgo } from '../time.svelte';
  import { expiryWarning, fetchKeys, revocationQuestion } from './keys';
  import NewKeyDialog from './NewKeyDialog.svelte';
  import Sessions from './Sessions.svelte';

  let keys = $state.raw<KeyReport[]>();
  let missingNodes = $state.raw<string[]>([]);
  const ending = $derived(keys?.filter((key) => expiryWarning(key)) ?? []);
  let errorMessage = $state('');
  let isCreating = $state(false);
  const revocation = new Action();

  async function refresh(): Promise<void> {
    try {
      ({ keys, missingNodes } = await fetchKeys());
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  void refresh();

  async function revoke(key: KeyReport): Promise<void> {
    if (!confirm(revocationQuestion(key, keys ?? [], session.caller?.name))) return;
    await post(`api/v1/admin/keys/${key.id}/revoke`);
    await refresh();
  }
</script>

<div>
  <button onclick={() => (isCreating = true)}><Plus size={16} /> New API key</button>
</div>
{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if revocation.error}<Notice kind="bad">{revocation.error.message}</Notice>{/if}
{#if missingNodes.length}
  <Notice kind="warn">Last used does not include {missingNodes.join(', ')}, which did not respond.</Notice>
{/if}
{#if ending.length}
  <Notice kind="warn">
    {ending.length === 1 ? '1 key has expired or expires' : `${ending.length} keys have expired or expire`} within
    14 days. Give the clients a new key, and then revoke the old one. Prometheus drops the samples that it sends
    with an expired key.
  </Notice>
{/if}
{#if keys?.length}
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
            <td class="text">
              <b>{key.name}</b>
              <div class="quiet mono">{key.id}</div>
            </td>
            <td>{key.scopes.join(', ')}</td>
            <td class="text">
              {key.tenants?.join(', ') ?? 'all'}
              {#each key.selectors as text, index (index)}<div class="quiet mono">{text}</div>{/each}
              {#if key.tenantLabel}
                <div class="quiet mono">{key.tenantPrefix}&lt;{key.tenantLabel}&gt;</div>
              {/if}
            </td>
            <td>
              {const warning = $derived(expiryWarning(key))}
              <div>{key.expires ? localTime(Date.parse(key.expires) / 1000).slice(0, 16) : 'never'}</div>
              {#if warning}<span class={['tag', warning.isExpired ? 'bad' : 'warn']}>
                  {warning.text}
                </span>{/if}
            </td>
            <td>{key.lastUsed ? timeAgo(key.lastUsed) : 'never'}</td>
            <td>
              <button class="small danger" onclick={() => revocation.run(() => revoke(key))}>Revoke</button>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
{:else if keys}<Notice>
    No API keys yet. Remote clients such as Prometheus and Grafana need one to authenticate.
  </Notice>{:else if !errorMessage}<Loading />{/if}

{#if session.caller?.canSignIn}<Sessions />{/if}

{#if isCreating}<NewKeyDialog onclose={() => ((isCreating = false), refresh())} />{/if}

<style>
  .text {
    overflow-wrap: anywhere;
  }
</style>
