<!-- Tags for the firing alerts, the backfill, the errors and the data of an SLO. -->
<script lang="ts">
  import type { SloStatus } from '#api';

  let { slo }: { slo: SloStatus } = $props();
</script>

<span class="row">
  {#each new Set(slo.firing) as severity (severity)}
    <span class="tag {severity === 'ticket' ? 'warn' : 'bad'}">firing: {severity}</span>
  {/each}
  {#if slo.error}<span class="tag bad" title={slo.error}>error</span>
  {:else if slo.state === 'invalid_data'}
    <span class="tag bad" title="The errors are negative, exceed the total, or do not match it">
      invalid data
    </span>
  {:else if slo.backfilled === null}<span class="tag">starting</span>
  {:else if slo.backfilled < 1}<span class="tag">backfilling {Math.floor(slo.backfilled * 100)}%</span>
  {:else if slo.state === 'no_data'}
    <span class="tag warn" title="The SLI has had no result for ten minutes">no data</span>
  {:else if !slo.firing.length}<span class="tag good">not firing</span>{/if}
</span>
