<!-- Receivers tab: lists, adds, tests and removes the destinations of notifications. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import { describeError } from '../api/client';
  import type { Tagged } from '../api/conditional';
  import { Action } from '../components/action.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { hasScope } from '../session.svelte';
  import type { ReceiverDetails } from './config';
  import { fetchConfig, fetchReceivers, notifiesAnyone, saveConfig } from './receivers';
  import ReceiverTest from './ReceiverTest.svelte';

  let request = $state.raw(fetchReceivers());
  let details = $state.raw(new Map<string, ReceiverDetails>());
  let dialog = $state<'add' | 'edit'>();
  /** The last removed receiver, with the change that brings it back. */
  let removed = $state.raw<{ name: string; undo: Tagged }>();
  const change = new Action();

  /** Only the configuration has the details, and it may contain secrets. */
  async function loadDetails(): Promise<void> {
    if (!hasScope('rules')) return;
    const [{ decodeBundle, describeReceivers }, { text }] = await Promise.all([
      import('./config'),
      fetchConfig(),
    ]);
    details = describeReceivers(decodeBundle(text).alertmanager_config);
  }
  $effect(() => void request.then(loadDetails).catch(() => (details = new Map())));

  function reload(): void {
    dialog = undefined;
    removed = undefined;
    request = fetchReceivers();
  }

  async function remove(name: string): Promise<void> {
    const { decodeBundle, encodeBundle, removeReceiver } = await import('./config');
    const before = await fetchConfig();
    const bundle = decodeBundle(before.text);
    const { text, effects } = removeReceiver(bundle.alertmanager_config, name);
    if (!confirm([`Remove the receiver ${name}? It will get no more notifications.`, ...effects].join('\n')))
      return;

    const after = encodeBundle({ ...bundle, alertmanager_config: text });
    await saveConfig({ text: after, tag: before.tag });
    const stored = await fetchConfig();
    reload();
    if (stored.text === after) removed = { name, undo: { text: before.text, tag: stored.tag } };
  }
</script>

{#if change.error}<Notice kind="bad">{change.error.message}</Notice>{/if}
{#if removed}
  {const { name, undo } = $derived(removed)}
  <Notice kind="good">
    The receiver {name} was removed.
    <button class="small" onclick={() => change.run(() => saveConfig(undo).then(reload))}>Undo</button>
  </Notice>
{/if}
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
  {#each status.receivers.filter(({ integrations, isRouted }) => integrations.length || (isRouted && !status.isDefault)) as { name, integrations, isRouted } (name)}
    <section class="card stack" aria-label="Receiver {name}">
      <div class="row spread">
        <div class="row">
          <h2>{name}</h2>
          {#each integrations as kind, index (index)}<span class="tag">{kind}</span>{:else}<span
              class="tag warn"
            >
              discards its alerts
            </span>{/each}
          {#if !isRouted}<span class="tag warn">no route uses it</span>{/if}
        </div>
        {#if hasScope('rules') && !status.isDefault && integrations.length}<button
            class="small danger"
            aria-label="Remove {name}"
            onclick={() => change.run(() => remove(name))}
          >
            Remove
          </button>{/if}
      </div>
      {const { alerts = [], destinations = [] } = $derived(
        details.get(name) ?? ({} as Partial<ReceiverDetails>),
      )}
      {#if alerts.length}<p>Gets {alerts.join('; ')}.</p>{/if}
      {#if destinations.length}<p class="quiet">Sends to {destinations.join(', ')}</p>{/if}
      {#if hasScope('rules') && integrations.length}<ReceiverTest receiver={name} />{/if}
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
