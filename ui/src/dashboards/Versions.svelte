<!-- The version history of a dashboard. -->
<script lang="ts">
  import type { DashboardVersion } from '#api';
  import { localTime } from '../time.svelte';

  interface Props {
    versions: DashboardVersion[];
    /** The class of the buttons. */
    kind?: string;
    onopen: (version: DashboardVersion) => void;
  }
  let { versions, kind, onopen }: Props = $props();
</script>

{#each versions as version, index (version.version)}
  {const { time, by, isDeleted } = $derived(version)}
  <button class={kind} disabled={isDeleted || index === 0} onclick={() => onopen(version)}>
    {localTime(Date.parse(time) / 1000)}
    {isDeleted ? 'deleted' : ''} by {by}
  </button>
{:else}<button class={kind} disabled>No saved versions</button>{/each}
