<!-- Receivers tab: lists, adds, tests and removes the destinations of notifications. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import { describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { hasScope } from '../session.svelte';
  import { fetchConfig, fetchReceivers, notifiesAnyone, saveConfig } from './receivers';
  import ReceiverTest from './ReceiverTest.svelte';

  let request = $state.raw(fetchReceivers());
  let dialog = $state<'add' | 'edit'>();
  let errorMessage = $state('');

  function reload(): void {
    [dialog, request, errorMessage] = [undefined, fetchReceivers(), ''];
  }

  async function remove(name: string): Promise<void> {
    if (!confirm(`Remove the receiver ${name}? It will get no more notifications.`)) return;
    try {
      const { decodeBundle, encodeBundle, removeReceiver } = await import('./config');
      const { text, tag } = await fetchConfig();
      const bundle = decodeBundle(text);
      bundle.alertmanager_config = removeReceiver(bundle.alertmanager_config, name);
      await saveConfig({ text: encodeBundle(bundle), tag });
      reload();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#await request}
  <Loading />
{:then status}
  {#if status.hasExternalAlertmanagers}
    <Notice>
      This cluster sends the alerts of its rules to external Alertmanagers. Configure receivers there.
    </Notice>
  {:else if !notifiesAnyone(status)}
    <Notice kind="warn">Nobody is notified yet. Alerts appear only in the web UI and the API.</Notice>
  {:else if status.isDefault}
    <Notice>This tenant uses the default configuration of the cluster.</Notice>
  {/if}
  {#if hasScope('rules')}
    <div class="row">
      <button class="primary" onclick={() => (dialog = 'add')}><Plus size={16} /> Add receiver</button>
      <button onclick={() => (dialog = 'edit')}><Pencil size={15} /> Edit configuration</button>
    </div>
  {/if}
  {#each status.receivers.filter(({ integrations }) => integrations.length) as { name, integrations, isRouted } (name)}
    <section class="card stack" aria-label="Receiver {name}">
      <div class="row spread">
        <div class="row">
          <h2>{name}</h2>
          {#each integrations as kind, index (index)}<span class="tag">{kind}</span>{/each}
          {#if !isRouted}<span class="tag warn">no route uses it</span>{/if}
        </div>
        {#if hasScope('rules') && !status.isDefault}<button
            class="small danger"
            aria-label="Remove {name}"
            onclick={() => remove(name)}
          >
            Remove
          </button>{/if}
      </div>
      {#if hasScope('rules')}<ReceiverTest receiver={name} />{/if}
    </section>
  {/each}
  {#if dialog === 'add'}
    {#await import('./ReceiverDialog.svelte') then { default: ReceiverDialog }}
      <ReceiverDialog
        replacesDefault={status.isDefault && status.receivers.some(({ integrations }) => integrations.length)}
        onclose={reload}
      />
    {/await}
  {:else if dialog === 'edit'}
    {#await import('./ConfigEditor.svelte') then { default: ConfigEditor }}<ConfigEditor
        onclose={reload}
      />{/await}
  {/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  section {
    padding: 12px;
    overflow-wrap: anywhere;
  }
</style>
