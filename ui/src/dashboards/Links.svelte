<!-- The links at the top of a dashboard. A link to other dashboards is a menu. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import Menu from '../components/Menu.svelte';
  import { asList, type Json } from './model/grafana';
  import { resolveLink } from './model/links';
  import type { VariableValues } from './model/variables';
  import DashboardLinks from './views/DashboardLinks.svelte';

  let { links, values }: { links: Json[]; values: VariableValues } = $props();
</script>

<div class="row">
  {#each links as json, index (index)}
    {const link = $derived(resolveLink(json, values))}
    {#if json.type === 'dashboards'}
      {const title = $derived(String(json.title || asList(json.tags as string[]).join(', ') || 'Dashboards'))}
      <Menu label="Links: {title}" side="right" kind="small">
        {#snippet button()}{title} <ChevronDown size={14} />{/snippet}
        {#snippet children()}<DashboardLinks options={json} {values} />{/snippet}
      </Menu>
    {:else if link}<a href={link.href} target={link.target} title={link.tooltip}>{link.title}</a>{/if}
  {/each}
</div>
