<!-- The menu of a dashboard: export, duplication, versions and deletion. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import type { DashboardVersion } from '#api';
  import type { Action } from '../components/action.svelte';
  import Menu from '../components/Menu.svelte';
  import { download } from '../explore/share';
  import { navigate } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { deleteDashboard, fetchOriginal, fetchVersions, type StoredDashboard } from './model/api';
  import Versions from './Versions.svelte';

  interface Props {
    uid: string;
    saved: StoredDashboard;
    /** Runs an action, and shows its error. */
    attempt: Action['run'];
    onduplicate: () => void;
    onrestore: (version: DashboardVersion) => void;
  }
  let { uid, saved, attempt, onduplicate, onrestore }: Props = $props();

  let versions = $state.raw<DashboardVersion[]>();

  const exportJson = async () => download(`${uid}.json`, JSON.stringify(await fetchOriginal(uid), null, 2));

  async function confirmDelete(): Promise<void> {
    if (
      !confirm(`Delete the dashboard ${saved.dashboard.title}? You can restore it under Deleted dashboards.`)
    )
      return;
    await deleteDashboard(uid);
    navigate('dashboards');
  }
</script>

<Menu label="More dashboard actions" side="right">
  {#snippet button()}More <ChevronDown size={14} />{/snippet}
  {#snippet children(close)}
    <button class="item" onclick={() => (void attempt(exportJson), close())}>Export as Grafana JSON</button>
    {#if hasScope('rules')}<button class="item" onclick={() => (close(), onduplicate())}>
        Duplicate
      </button>{/if}
    <button class="item" onclick={() => attempt(async () => (versions = await fetchVersions(uid)))}>
      Versions …
    </button>
    {#if versions}<Versions {versions} kind="item" onopen={(version) => (close(), onrestore(version))} />{/if}
    {#if saved.version > 0 && hasScope('rules')}
      <button class="item" onclick={() => attempt(confirmDelete)}>Delete …</button>
    {/if}
  {/snippet}
</Menu>
