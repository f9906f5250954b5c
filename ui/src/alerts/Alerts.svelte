<!-- Alerts page, with tabs for active alerts, rules, silences, history, receivers and routing. -->
<script lang="ts">
  import Tabs, { currentTab } from '../components/Tabs.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { route } from '../router.svelte';
  import AlertTable from './AlertTable.svelte';
  import AlertHistory from './AlertHistory.svelte';
  import FailingDeliveries from './FailingDeliveries.svelte';
  import NoReceiverNotice from './NoReceiverNotice.svelte';
  import Receivers from './Receivers.svelte';
  import Routes from './Routes.svelte';
  import Rules from './Rules.svelte';
  import Silences from './Silences.svelte';

  const TABS = [
    { path: '', name: 'Active', content: AlertTable },
    { path: 'rules', name: 'Rules', content: Rules },
    { path: 'silences', name: 'Silences', content: Silences },
    { path: 'history', name: 'History', content: AlertHistory },
    { path: 'receivers', name: 'Receivers', content: Receivers },
    { path: 'routes', name: 'Routing', content: Routes },
  ];
  const tab = $derived(currentTab(TABS));
  const fingerprint = $derived(route.path[1] === 'alert' ? route.path[2] : undefined);
</script>

{#if fingerprint}
  {#await import('./AlertPage.svelte') then { default: AlertPage }}
    {#key fingerprint}<AlertPage {fingerprint} />{/key}
  {/await}
{:else}
  <div class="stack">
    <div class="row spread">
      <h1>Alerts</h1>
      {#if ['', 'rules', 'history'].includes(tab.path)}<TimePicker />{/if}
    </div>
    {#if tab.path !== 'receivers'}<NoReceiverNotice />{/if}
    <FailingDeliveries />
    <Tabs page="alerts" label="Alerts" tabs={TABS} />
  </div>
{/if}
