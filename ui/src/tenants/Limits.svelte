<!-- Limits tab: the tenant's limits and blocked queries. -->
<script lang="ts">
  import BlockedQueries from './BlockedQueries.svelte';
  import Settings from './Settings.svelte';
</script>

<Settings isRetention={false} />
<BlockedQueries />
