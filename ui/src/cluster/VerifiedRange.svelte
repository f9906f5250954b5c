<!-- The verified time range of a replicated tenant, and its last full comparison. -->
<script lang="ts">
  import type { VerificationReport } from '#api';
  import { formatDuration } from '../time.svelte';

  let { verification }: { verification: VerificationReport | null } = $props();

  const formatDay = (ms: number): string => new Date(ms).toISOString().slice(0, 10);
  const formatAge = (ms: number): string => formatDuration(Math.max(1, Math.round((Date.now() - ms) / 1000)));
</script>

{#if !verification}
  Needs both regions upgraded
{:else}
  {const { fromMs, untilMs, lastBeganMs, isRunning, repairedSeries, problem } = $derived(verification)}
  {#if untilMs === null}
    Nothing yet
  {:else}
    {fromMs === null ? 'All samples' : `Samples from ${formatDay(fromMs)}`}, until {formatAge(untilMs)} ago
  {/if}
  <div class="quiet">
    {#if problem}
      Comparison held up: {problem}
    {:else if isRunning}
      Comparing …
    {:else if lastBeganMs !== null}
      Compared {formatAge(lastBeganMs)} ago; repairs: {repairedSeries}
    {/if}
  </div>
{/if}
