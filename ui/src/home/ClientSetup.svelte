<!-- Configuration snippets for sending metrics to this server. -->
<script lang="ts">
  import { link } from '../router.svelte';
  import { session } from '../session.svelte';
  import AgentSetup from './AgentSetup.svelte';
  import Snippet from './Snippet.svelte';
  import {
    curlCommand,
    keyCommand,
    needsCredentials,
    prometheusConfig,
    tenantUrl,
    usesTls,
    vmagentFlags,
  } from './snippets';
</script>

<div class="stack senders">
  {#if needsCredentials()}
    <p>
      Clients need an API key. An administrator creates one with
      <code>{keyCommand('prometheus', 'write')}</code>{#if session.caller?.operates}, or on the page
        <a href={link('tenants/keys')}>API keys</a>{/if}. Save it in the file that the configuration names.
    </p>
  {/if}
  <p>To try it, push one sample, and <a href={link('explore', { q: 'my_widgets' })}>graph it</a>:</p>
  <Snippet text={curlCommand()} />
  <p>Add this to your Prometheus configuration:</p>
  <Snippet text={prometheusConfig()} />
  <AgentSetup />
  <p>For vmagent, set:</p>
  <Snippet text={vmagentFlags()} />
  <p>
    In Grafana, add a Prometheus data source with the URL <code>{tenantUrl()}</code>.
    {#if needsCredentials()}
      Add the header <code>Authorization: Bearer KEY</code>, with a key of the scope <code>read</code>.
    {/if}
    {#if usesTls()}If a private CA signed the certificate, add its certificate under TLS settings.{/if}
    Grafana's rule editor and alert list use the same URL.
  </p>
</div>

<style>
  .senders {
    margin-top: 10px;
  }
  p {
    overflow-wrap: anywhere;
  }
</style>
