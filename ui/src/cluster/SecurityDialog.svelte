<!-- Shows each node's encryption at rest, and the results of its credential checks. -->
<script lang="ts">
  import type { NodeReport } from '#api';
  import { describeError, get } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { localTime } from '../time.svelte';

  let { nodes, onclose }: { nodes: string[]; onclose: () => void } = $props();

  const WARNING_SECONDS = 14 * 86_400;

  async function fetchNode(node: string): Promise<NodeReport> {
    return (await get<NodeReport>('api/v1/status/node', { node })).data;
  }

  function describeEncryption({ encryption }: NodeReport): string {
    if (!encryption) return 'Off';
    return encryption.isComplete ? 'On' : 'Plain files are left';
  }

  function describeExpiry({ credentials = [] }: NodeReport): string {
    const earliest = Math.min(...credentials.map(({ expires }) => expires ?? Infinity));
    if (earliest === Infinity) return 'No certificates';
    const isSoon = earliest - Date.now() / 1000 < WARNING_SECONDS;
    return `${localTime(earliest)}${isSoon ? ' (renew now)' : ''}`;
  }

  function describeProblems({ encryption, credentials = [] }: NodeReport): string {
    const failed = credentials.filter(({ problem }) => problem);
    const problems = failed.map(({ kind, name, problem }) => `${name || kind}: ${problem}`);
    return [encryption?.keyProblem, ...problems].filter(Boolean).join('; ') || 'None';
  }
</script>

<Dialog title="Encryption and certificates" isWide {onclose}>
  <ScrollArea label="Nodes">
    <table>
      <thead>
        <tr><th>Node</th><th>Encryption at rest</th><th>Earliest expiry</th><th>Problems</th></tr>
      </thead>
      <tbody>
        {#each nodes as node (node)}
          <tr>
            <td>{node}</td>
            {#await fetchNode(node)}
              <td colspan="3" class="quiet">Loading</td>
            {:then report}
              <td>{describeEncryption(report)}</td>
              <td>{describeExpiry(report)}</td>
              <td>{describeProblems(report)}</td>
            {:catch error}
              <td colspan="3">{describeError(error)}</td>
            {/await}
          </tr>
        {/each}
      </tbody>
    </table>
  </ScrollArea>
</Dialog>
