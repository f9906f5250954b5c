<!-- Displays labels as compact tags. -->
<script lang="ts">
  let { labels, without = [] }: { labels: Record<string, string>; without?: string[] } = $props();
  const pairs = $derived(Object.entries(labels).filter(([name]) => !without.includes(name)));
</script>

<span class="labels">
  {#each pairs as [name, value] (name)}<span class="tag">
      <span class="quiet">{name}</span>{value}
    </span>{/each}
</span>

<style>
  .labels {
    display: inline-flex;
    flex-wrap: wrap;
    gap: 4px;
  }
</style>
