<!-- Dialog that creates an API key, and shows its secret once. -->
<script lang="ts">
  import type { NewKeyReport } from '#api';
  import { post } from '../api/client';
  import { inField } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import { readDuration } from '../duration';
  import { currentTenant } from '../session.svelte';
  import KeySnippets from './KeySnippets.svelte';

  let { onclose }: { onclose: () => void } = $props();

  const SCOPES = {
    read: 'query data, as Grafana does',
    write: 'send samples, as Prometheus does',
    rules: 'edit rules, silences and dashboards',
    admin: 'manage agents and delete data',
    metrics: 'scrape the metrics of the nodes',
    alerts: 'post alerts to the Alertmanager',
  };

  let name = $state('');
  let scopes = $state(['read', 'write']);
  let tenant = $state(currentTenant());
  let expires = $state('365d');
  let selector = $state('');
  let tenantLabel = $state('');
  let tenantPrefix = $state('');
  let created = $state.raw<{ secret: string; scopes: string[]; tenant: string }>();

  const hasTenantLabel = $derived(scopes.includes('write') && tenantLabel.trim() !== '');
  const isForCluster = $derived(scopes.length === 1 && scopes[0] === 'metrics');
  const isReadOnly = $derived(scopes.length === 1 && scopes[0] === 'read');

  function setScope(scope: string, isOn: boolean): void {
    scopes = Object.keys(SCOPES).filter((name) => (name === scope ? isOn : scopes.includes(name)));
  }

  async function create(): Promise<void> {
    const parameters = {
      name,
      scope: scopes,
      tenant: (!isForCluster && tenant.trim()) || undefined,
      all_tenants: tenant.trim() ? undefined : 'true',
      expires: expires.trim() || undefined,
      selector: (isReadOnly && selector.trim()) || undefined,
      tenant_label: hasTenantLabel ? tenantLabel.trim() : undefined,
      tenant_prefix: hasTenantLabel ? tenantPrefix.trim() : undefined,
    };
    // The API would take a bare number for seconds.
    if (parameters.expires) inField('expires', () => readDuration(expires));

    const { key } = (await post<NewKeyReport>('api/v1/admin/keys', parameters)).data;
    created = { secret: key, scopes: parameters.scope, tenant: parameters.tenant ?? currentTenant() };
  }
</script>

<Dialog
  title="New API key"
  isChanged={created !== undefined}
  question="Have you copied the key? It will not be shown again."
  {onclose}
>
  {#if created}
    <div class="stack">
      <Notice kind="good">Copy the key now. It will not be shown again.</Notice>
      <KeySnippets {...created} />
      <div><button onclick={onclose}>I have copied the key</button></div>
    </div>
  {:else}
    <Form action="Create key" onsubmit={create} canSubmit={scopes.length > 0} createsObject>
      <Field label="Name" name="name" bind:value={name} required placeholder="payments-prometheus" />
      <fieldset class="field">
        <legend>Scopes</legend>
        {#each Object.entries(SCOPES) as [scope, help] (scope)}
          <label class="row">
            <input
              type="checkbox"
              value={scope}
              bind:checked={() => scopes.includes(scope), (on) => setScope(scope, on)}
            />
            {scope} <span class="quiet">{help}</span>
          </label>
        {/each}
      </fieldset>
      {#if !isForCluster}<Field label="Tenant (empty: all)" name="tenant" bind:value={tenant} />{/if}
      {#if scopes.includes('write')}
        <Field
          label="Label that chooses where each series goes (empty: none)"
          name="tenant_label"
          bind:value={tenantLabel}
          placeholder="namespace"
        />
      {/if}
      {#if hasTenantLabel}
        <Field
          label="Prefix before its value"
          name="tenant_prefix"
          bind:value={tenantPrefix}
          placeholder="ns-"
        />
      {/if}
      {#if isReadOnly}
        <Field
          label="Series selector (empty: all series)"
          name="selector"
          bind:value={selector}
          placeholder={'{team="checkout"}'}
        />
      {/if}
      <Field label="Expires after (empty: never)" name="expires" bind:value={expires} placeholder="365d" />
    </Form>
  {/if}
</Dialog>
