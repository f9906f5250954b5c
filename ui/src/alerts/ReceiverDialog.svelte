<!-- Dialog that adds a receiver, and can test it first. -->
<script lang="ts">
  import type { TestResult } from '#api';
  import type { Tagged } from '../api/conditional';
  import { type Action, inField } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import { addReceiver, decodeBundle, encodeBundle } from './config';
  import { formatMatcher, parseMatchers } from './matchers';
  import { checkConfig, fetchConfig, saveConfig } from './receivers';
  import TestResults from './TestResults.svelte';

  /** `replacesDefault` means that the tenant would lose the receivers of the cluster's default configuration. */
  let { replacesDefault, onclose }: { replacesDefault: boolean; onclose: () => void } = $props();

  interface Setting {
    /** The key in the Alertmanager configuration. */
    key: string;
    label: string;
    type?: 'url' | 'email' | 'password';
    example?: string;
    isOptional?: boolean;
  }

  const KINDS: Record<string, { name: string; fields: Setting[] }> = {
    slack: {
      name: 'Slack',
      fields: [
        {
          key: 'api_url',
          label: 'Incoming webhook URL',
          type: 'url',
          example: 'https://hooks.slack.com/services/…',
        },
        { key: 'channel', label: 'Channel', example: '#alerts', isOptional: true },
      ],
    },
    email: {
      name: 'Email',
      fields: [
        { key: 'to', label: 'To', example: 'on-call@example.com' },
        { key: 'from', label: 'From', type: 'email', example: 'saturn@example.com' },
        { key: 'smarthost', label: 'SMTP server and port', example: 'smtp.example.com:587' },
        { key: 'auth_username', label: 'SMTP username', isOptional: true },
        { key: 'auth_password', label: 'SMTP password', type: 'password', isOptional: true },
      ],
    },
    pagerduty: {
      name: 'PagerDuty',
      fields: [{ key: 'routing_key', label: 'Integration key (Events API v2)', type: 'password' }],
    },
    webhook: {
      name: 'Webhook',
      fields: [{ key: 'url', label: 'URL', type: 'url', example: 'https://example.com/alerts' }],
    },
  };

  let name = $state('');
  let kind = $state('slack');
  let settings = $state<Record<string, string>>({});
  let requiresTls = $state(true);
  let sendsResolved = $state(true);
  let matchers = $state('');
  let isExclusive = $state(false);
  let test = $state.raw<Promise<{ results: TestResult[] }>>();

  const fields = $derived(KINDS[kind]?.fields ?? []);

  /** Returns the current configuration with the new receiver. */
  async function build(): Promise<Tagged> {
    const given = Object.fromEntries(
      fields.map(({ key }) => [key, settings[key]?.trim()]).filter(([, value]) => value),
    );
    const integration = {
      ...given,
      ...(kind === 'email' && { require_tls: requiresTls }),
      send_resolved: sendsResolved,
    };
    const receiver = { name: name.trim(), [`${kind}_configs`]: [integration] };
    const conditions = inField('matchers', () => parseMatchers(matchers)).map(formatMatcher);
    const takesAlerts = isExclusive && conditions.length > 0;

    const { text, tag } = await fetchConfig();
    const bundle = decodeBundle(text);
    const changed = inField('name', () =>
      addReceiver(bundle.alertmanager_config, receiver, conditions, takesAlerts),
    );
    return { text: encodeBundle({ ...bundle, alertmanager_config: changed }), tag };
  }

  function sendTest(form: HTMLFormElement | null, run: Action['run']): void {
    test = undefined;
    if (!form?.reportValidity()) return;
    void run(async () => {
      test = checkConfig((await build()).text, name.trim());
      // The results show the error.
      await test.catch(() => {});
    });
  }
</script>

<Dialog title="Add receiver" {onclose}>
  <Form action="Save" onsubmit={() => build().then(saveConfig)} onsaved={onclose} createsObject>
    {#if replacesDefault}<Notice kind="warn">
        The tenant gets its own configuration, and the receivers of the default one no longer apply.
      </Notice>{/if}
    <Field label="Name" name="name" bind:value={name} required pattern=".*\S.*" placeholder="on-call" />
    <label class="field">
      Type <select bind:value={kind}>
        {#each Object.entries(KINDS) as [key, { name }] (key)}<option value={key}>{name}</option>{/each}
      </select>
    </label>
    {#each fields as { key, label, type, example, isOptional } (key)}
      <Field
        label="{label}{isOptional ? ' (optional)' : ''}"
        name={key}
        {type}
        bind:value={settings[key]}
        placeholder={example}
        required={!isOptional}
        autocomplete={type === 'password' ? 'new-password' : 'off'}
      />
    {/each}
    {#if kind === 'email'}<label class="row">
        <input type="checkbox" bind:checked={requiresTls} /> Require TLS
      </label>{/if}
    <Field
      label="Only alerts with these labels (empty: all)"
      name="matchers"
      bind:value={matchers}
      placeholder={'severity=critical team=~"db|web"'}
    />
    {#if matchers.trim()}
      <label class="row">
        <input type="checkbox" bind:checked={isExclusive} /> The other receivers no longer get these alerts
      </label>
    {/if}
    <label class="row">
      <input type="checkbox" bind:checked={sendsResolved} /> Also notify when alerts resolve
    </label>
    {#if test}<TestResults request={test} />{/if}
    {#snippet buttons(run)}
      <button type="button" onclick={({ currentTarget }) => sendTest(currentTarget.form, run)}>
        Send a test notification
      </button>
    {/snippet}
  </Form>
</Dialog>
