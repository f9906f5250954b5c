<!-- Retention tab: how long the tenant's raw and downsampled data is kept. -->
<script lang="ts">
  import Settings from './Settings.svelte';
</script>

<p class="quiet">Enter a duration such as 30d or 2y, or forever.</p>
<Settings isRetention />
