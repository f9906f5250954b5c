<!-- A logged query, as a link to Explore in its tenants. -->
<script lang="ts">
  import { link } from '../router.svelte';

  let { query, tenants }: { query: string; tenants: string[] } = $props();

  /** The log keeps this many characters of a query. */
  const CHARS_MAX = 1000;
</script>

{#if [...query].length < CHARS_MAX}
  <a href={link('explore', { q: query, tenant: tenants.join('|') })}>{query}</a>
{:else}
  {query}… <span class="tag">only the beginning is logged</span>
{/if}

<style>
  a {
    display: inline-block;
    min-width: 24px;
    padding: 3px 0;
  }
</style>
