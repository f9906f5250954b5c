<!-- Configuration snippets for sending metrics to this server. -->
<script lang="ts">
  import { currentTenant } from '../session.svelte';

  const url = new URL('.', document.baseURI).href.replace(/\/$/, '');
  const tenantUrl = $derived(`${url}/t/${encodeURIComponent(currentTenant())}`);
  const target = $derived(`${tenantUrl}/api/v1/write`);
</script>

<div class="stack senders">
  <p>Add this to the configuration of your Prometheus:</p>
  <pre class="card">{`remote_write:
  - url: ${target}`}</pre>
  <p>For the metrics of a host, run <code>saturn-agent --endpoint {tenantUrl}</code> on it.</p>
  <p>Or start vmagent with <code>-remoteWrite.url={target}</code></p>
  <p>
    In Grafana, add a data source of type Prometheus with the URL <code>{url}</code>. Its rule editor and its
    alerts work with the same URL.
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
