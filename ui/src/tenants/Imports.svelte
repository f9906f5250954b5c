<!-- Imports tab: the running and recent imports of history. -->
<script lang="ts">
  import type { ImportStatus } from '#api';
  import { get, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { localTime, poll } from '../time.svelte';

  const POLL_INTERVAL_MS = 5000;

  let imports = $state.raw<ImportStatus[]>();
  let errorMessage = $state('');

  async function refresh(): Promise<void> {
    try {
      imports = (await get<ImportStatus[]>('api/v1/imports')).data;
      errorMessage = '';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if imports}
  <p>
    <code>saturnctl import</code> copies history from Prometheus, Thanos, Mimir and VictoriaMetrics. Repeat the
    command to resume an interrupted import.
  </p>
  <ScrollArea label="Imports" isCard>
    <table>
      <thead>
        <tr>
          <th>Source</th>
          <th>State</th>
          <th class="number">Progress</th>
          <th class="number">Samples</th>
          <th class="number">Remaining</th>
          <th>Updated</th>
        </tr>
      </thead>
      <tbody>
        {#each imports as job (job.name)}
          <tr>
            <td class="source">
              <span class="mono">{job.source}</span>
              <div class="quiet">{job.name}</div>
              {#each job.problems as problem, index (index)}<div>{problem}</div>{/each}
            </td>
            <td>{job.state}</td>
            <td class="number">{Math.floor(100 * job.progress)}%</td>
            <td class="number">{formatValue(job.samples)}</td>
            <td class="number">
              {job.remainingSeconds === null ? '–' : formatValue(job.remainingSeconds, 's')}
            </td>
            <td>{localTime(job.updatedMs / 1000)}</td>
          </tr>
        {:else}<tr><td colspan="6">No imports.</td></tr>{/each}
      </tbody>
    </table>
  </ScrollArea>
{:else if !errorMessage}<Loading />{/if}

<style>
  .source {
    overflow-wrap: anywhere;
  }
</style>
