<!-- Tenants page, with tabs for usage, reports, rejected writes, cardinality, cost, queries, settings, API keys and the audit log. -->
<script lang="ts">
  import Tabs, { currentTab } from '../components/Tabs.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { currentTenant, canViewCluster, session } from '../session.svelte';
  import AllTenants from './AllTenants.svelte';
  import Audit from './Audit.svelte';
  import Cardinality from './Cardinality.svelte';
  import Cost from './Cost.svelte';
  import Imports from './Imports.svelte';
  import Keys from './Keys.svelte';
  import Limits from './Limits.svelte';
  import Queries from './Queries.svelte';
  import Rejections from './Rejections.svelte';
  import Report from './Report.svelte';
  import Retention from './Retention.svelte';
  import Usage from './Usage.svelte';

  const tabs = $derived([
    { path: '', name: 'Usage', content: Usage },
    { path: 'report', name: 'Report', content: Report },
    { path: 'rejections', name: 'Rejections', content: Rejections },
    { path: 'series', name: 'Cardinality', content: Cardinality },
    { path: 'cost', name: 'Cost', content: Cost },
    { path: 'imports', name: 'Imports', content: Imports },
    ...(canViewCluster()
      ? [
          { path: 'queries', name: 'Queries', content: Queries },
          { path: 'all', name: 'All tenants', content: AllTenants },
        ]
      : []),
    ...(session.caller?.operates
      ? [
          { path: 'retention', name: 'Retention', content: Retention },
          { path: 'limits', name: 'Limits', content: Limits },
          { path: 'keys', name: 'API keys', content: Keys },
          { path: 'audit', name: 'Audit log', content: Audit },
        ]
      : []),
  ]);
  const tab = $derived(currentTab(tabs));
  const title = $derived.by(() => {
    if (tab.path === 'rejections') return 'Where are my samples?';
    return ['all', 'keys', 'queries', 'audit'].includes(tab.path) ? tab.name : `Tenant ${currentTenant()}`;
  });
</script>

<div class="stack">
  <div class="row spread">
    <h1>{title}</h1>
    {#if ['', 'all'].includes(tab.path)}<TimePicker />{/if}
  </div>
  <Tabs page="tenants" label="Tenants" {tabs} />
</div>
