<!-- The page for a link that leads nowhere. -->
<script lang="ts">
  import { link, route } from '../router.svelte';
</script>

<div class="stack">
  <h1>Page not found</h1>
  <p>Saturn has no page <code>{route.page}</code>. <a href={link('')}>Go to Home</a></p>
</div>
