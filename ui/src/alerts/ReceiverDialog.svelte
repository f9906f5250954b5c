<!-- Dialog that adds a receiver, and can test it first. -->
<script lang="ts">
  import type { TestResult } from '#api';
  import { describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { addReceiver, decodeBundle, encodeBundle } from './config';
  import type { Tagged } from './conditional';
  import { formatMatcher, parseMatchers } from './matchers';
  import { checkConfig, fetchConfig, saveConfig } from './receivers';
  import TestResults from './TestResults.svelte';

  /** `replacesDefault` means that the tenant would lose the receivers of the cluster's default configuration. */
  let { replacesDefault, onclose }: { replacesDefault: boolean; onclose: () => void } = $props();

  interface Field {
    /** The key in the Alertmanager configuration. */
    key: string;
    label: string;
    type?: 'url' | 'email' | 'password';
    example?: string;
    isOptional?: boolean;
  }

  const KINDS: Record<string, { name: string; fields: Field[] }> = {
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

  let form: HTMLFormElement;
  let name = $state('');
  let kind = $state('slack');
  let settings = $state<Record<string, string>>({});
  let requiresTls = $state(true);
  let sendsResolved = $state(true);
  let matchers = $state('');
  let test = $state.raw<Promise<{ results: TestResult[] }>>();
  let errorMessage = $state('');

  const fields = $derived(KINDS[kind]?.fields ?? []);

  /** Returns the current configuration with the new receiver. */
  async function build(): Promise<Tagged> {
    const { text, tag } = await fetchConfig();
    const bundle = decodeBundle(text);
    const given = Object.fromEntries(
      fields.map(({ key }) => [key, settings[key]?.trim()]).filter(([, value]) => value),
    );
    const integration = {
      ...given,
      ...(kind === 'email' && { require_tls: requiresTls }),
      send_resolved: sendsResolved,
    };
    const receiver = { name: name.trim(), [`${kind}_configs`]: [integration] };
    const conditions = parseMatchers(matchers).map(formatMatcher);
    bundle.alertmanager_config = addReceiver(bundle.alertmanager_config, receiver, conditions);
    return { text: encodeBundle(bundle), tag };
  }

  function sendTest(): void {
    if (form.reportValidity()) test = build().then(({ text }) => checkConfig(text, name.trim()));
  }

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    await build()
      .then(saveConfig)
      .then(onclose, (error) => (errorMessage = describeError(error)));
  }
</script>

<Dialog title="Add receiver" isChanged={Object.values(settings).some(Boolean)} {onclose}>
  <form class="stack" bind:this={form} onsubmit={submit}>
    {#if replacesDefault}<Notice kind="warn">
        The tenant gets its own configuration, and the receivers of the default one no longer apply.
      </Notice>{/if}
    <label class="field">
      Name <input bind:value={name} required pattern=".*\S.*" placeholder="on-call" />
    </label>
    <label class="field">
      Type <select bind:value={kind}>
        {#each Object.entries(KINDS) as [key, { name }] (key)}<option value={key}>{name}</option>{/each}
      </select>
    </label>
    {#each fields as { key, label, type, example, isOptional } (key)}
      <label class="field">
        {label}{isOptional ? ' (optional)' : ''}
        <input
          {type}
          bind:value={settings[key]}
          placeholder={example}
          required={!isOptional}
          autocomplete={type === 'password' ? 'new-password' : 'off'}
        />
      </label>
    {/each}
    {#if kind === 'email'}<label class="row">
        <input type="checkbox" bind:checked={requiresTls} /> Require TLS
      </label>{/if}
    <label class="field">
      Only alerts with these labels (empty: all)
      <input bind:value={matchers} placeholder={'severity=critical team=~"db|web"'} />
    </label>
    <label class="row">
      <input type="checkbox" bind:checked={sendsResolved} /> Also notify when alerts resolve
    </label>
    {#if test}<TestResults request={test} />{/if}
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <div class="row">
      <button class="primary">Save</button><button type="button" onclick={sendTest}>
        Send a test notification
      </button>
    </div>
  </form>
</Dialog>
