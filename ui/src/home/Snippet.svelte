<!-- A block of configuration to copy. -->
<script lang="ts">
  let { text }: { text: string } = $props();
</script>

<pre class="card">{text}</pre>

<style>
  pre {
    padding: 10px 12px;
    color: var(--text);
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
