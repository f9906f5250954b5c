<!-- Dashboards page: routes to the list, the import form or a single dashboard. -->
<script lang="ts">
  import { route } from '../router.svelte';
  import Dashboard from './Dashboard.svelte';
  import Import from './Import.svelte';
  import List from './List.svelte';

  const uid = $derived(route.path[1]);
</script>

{#if !uid}<List />{:else if uid === 'import'}<Import />{:else}{#key uid}<Dashboard {uid} />{/key}{/if}
