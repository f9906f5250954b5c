<!-- A new API key, with the configuration of the clients that can use it. -->
<script lang="ts">
  import { copy } from '../explore/share';
  import { prometheusConfig, tenantUrl } from '../home/snippets';

  let { secret, scopes, tenant }: { secret: string; scopes: string[]; tenant: string } = $props();

  const url = $derived(tenantUrl(tenant));
  const prometheus = $derived(prometheusConfig(secret, tenant));
  const grafana = $derived(`apiVersion: 1
datasources:
  - name: Saturn
    type: prometheus
    url: ${url}
    jsonData:
      httpHeaderName1: Authorization
    secureJsonData:
      httpHeaderValue1: Bearer ${secret}`);
</script>

{#snippet block(title: string, text: string)}
  <section class="field" aria-label={title}>
    <div class="row spread">
      <h3>{title}</h3>
      <button class="small" aria-label="Copy: {title}" onclick={() => copy(text)}>Copy</button>
    </div>
    <pre class="card">{text}</pre>
  </section>
{/snippet}

{@render block('API key', secret)}
{#if scopes.includes('write')}{@render block('Prometheus configuration', prometheus)}{/if}
{#if scopes.includes('read')}{@render block('Grafana data source provisioning', grafana)}{/if}

<style>
  pre {
    padding: 10px;
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
