<!-- Configuration snippets for sending metrics to this server. -->
<script lang="ts">
  import { currentTenant } from '../session.svelte';

  const url = new URL('.', document.baseURI).href.replace(/\/$/, '');
  const tenantUrl = $derived(`${url}/t/${encodeURIComponent(currentTenant())}`);
  const target = $derived(`${tenantUrl}/api/v1/write`);
</script>

<div class="stack senders">
  <p>Add this to your Prometheus configuration:</p>
  <pre class="card">{`remote_write:
  - url: ${target}`}</pre>
  <p>To collect host metrics, run <code>saturn-agent --endpoint {tenantUrl}</code> on the host.</p>
  <p>For vmagent, set <code>-remoteWrite.url={target}</code></p>
  <p>
    In Grafana, add a Prometheus data source with the URL <code>{url}</code>. Grafana's rule editor and alert
    list use the same URL.
  </p>
</div>

<style>
  .senders {
    margin-top: 10px;
  }
  .card {
    padding: 10px 12px;
  }
  p {
    overflow-wrap: anywhere;
  }
</style>
