<!-- How to send the metrics of a host to this cluster. -->
<script lang="ts">
  import Snippet from './Snippet.svelte';
  import { agentConfig, keyCommand, needsCredentials, tenantUrl, usesTls } from './snippets';
</script>

<div class="stack">
  {#if needsCredentials() || usesTls()}
    <p>
      To add a host, write this to <code>/etc/saturn-agent/agent.yml</code> on it, and start
      <code>saturn-agent</code>.
      {#if needsCredentials()}Create the key with <code>{keyCommand('hosts', 'write')}</code>.{/if}
    </p>
    <Snippet text={agentConfig()} />
  {:else}
    <p>To add a host, run <code>saturn-agent --endpoint {tenantUrl()}</code> on it.</p>
  {/if}
</div>

<style>
  p {
    overflow-wrap: anywhere;
  }
</style>
