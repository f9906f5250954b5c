<!-- Services page, with tabs for SLOs, the service map and link templates. -->
<script lang="ts">
  import Tabs, { currentTab } from '../components/Tabs.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import LinkTemplates from '../links/LinkTemplates.svelte';
  import { route } from '../router.svelte';
  import ServiceMap from './ServiceMap.svelte';
  import SloDetails from './SloDetails.svelte';
  import SloList from './SloList.svelte';

  const TABS = [
    { path: '', name: 'SLOs', content: SloList },
    { path: 'map', name: 'Service map', content: ServiceMap },
    { path: 'links', name: 'Links', content: LinkTemplates },
  ];
  const [, section, service, name] = $derived(route.path);
</script>

<div class="stack">
  {#if section === 'slo' && service && name}
    {#key `${service}/${name}`}<SloDetails {service} {name} />{/key}
  {:else}
    <div class="row spread">
      <h1>Services</h1>
      {#if currentTab(TABS).path === 'map'}<TimePicker />{/if}
    </div>
    <Tabs page="services" label="Services" tabs={TABS} />
  {/if}
</div>
