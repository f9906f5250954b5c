<!-- The time ranges in which replicas lack samples. Renders nothing if there are none. -->
<script lang="ts">
  import type { MissingRangeReport } from '#api';
  import { get, describeError } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { localTime, poll } from '../time.svelte';
  import { describeState, worstFirst } from './missing';

  const POLL_INTERVAL_MS = 3000;
  const RANGES_SHOWN = 50;

  let ranges = $state.raw<MissingRangeReport[]>([]);
  let errorMessage = $state('');

  async function refresh(): Promise<void> {
    try {
      ranges = worstFirst((await get<MissingRangeReport[]>('api/v1/status/shards/missing')).data);
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  function formatTime(ms: number | null): string {
    return ms === null ? '–' : localTime(ms / 1000);
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

{#if errorMessage}<Notice kind="warn">Failed to load the missing ranges: {errorMessage}</Notice>{/if}
{#if ranges[0]?.state === 'no_source'}
  <Notice kind="bad">
    Some samples have no intact copy. Restore them from the archive, or run
    <code>saturnctl shard accept-loss</code>.
  </Notice>
{/if}
{#if ranges.length}
  <section class="card" aria-label="Missing ranges">
    <h2>Missing ranges</h2>
    <ScrollArea label="Ranges">
      <table>
        <thead>
          <tr><th>Shard</th><th>Node</th><th>From</th><th>To</th><th>Cause</th><th>State</th></tr>
        </thead>
        <tbody>
          {#each ranges.slice(0, RANGES_SHOWN) as range (range)}
            <tr>
              <td>{range.shard}</td>
              <td>{range.node}</td>
              <td>{formatTime(range.startMs)}</td>
              <td>{formatTime(range.endMs)}</td>
              <td>{range.cause.replaceAll('_', ' ')}</td>
              <td>{describeState(range)}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </ScrollArea>
    {#if ranges.length > RANGES_SHOWN}
      <p class="quiet">
        Showing {RANGES_SHOWN} of {ranges.length} ranges. <code>saturnctl shard missing</code> lists all.
      </p>
    {/if}
  </section>
{/if}

<style>
  section {
    padding: 12px;
  }
</style>
