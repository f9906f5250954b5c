<!-- Alerts page, with tabs for active alerts, rules, silences, history and routing. -->
<script lang="ts">
  import Tabs, { currentTab } from '../components/Tabs.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import AlertTable from './AlertTable.svelte';
  import AlertHistory from './AlertHistory.svelte';
  import Routes from './Routes.svelte';
  import Rules from './Rules.svelte';
  import Silences from './Silences.svelte';

  const TABS = [
    { path: '', name: 'Active', content: AlertTable },
    { path: 'rules', name: 'Rules', content: Rules },
    { path: 'silences', name: 'Silences', content: Silences },
    { path: 'history', name: 'History', content: AlertHistory },
    { path: 'routes', name: 'Routing', content: Routes },
  ];
  const tab = $derived(currentTab(TABS));
</script>

<div class="stack">
  <div class="row spread">
    <h1>Alerts</h1>
    {#if tab.path !== 'routes' && tab.path !== 'silences'}<TimePicker />{/if}
  </div>
  <Tabs page="alerts" label="Alerts" tabs={TABS} />
</div>
