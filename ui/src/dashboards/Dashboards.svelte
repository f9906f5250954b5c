<script lang="ts">
  import { place } from '../router.svelte';
  import Board from './Dashboard.svelte';
  import Import from './Import.svelte';
  import List from './List.svelte';

  const uid = $derived(place.path[1]);
</script>

{#if !uid}<List />{:else if uid === 'import'}<Import />{:else}{#key uid}<Board {uid} />{/key}{/if}
