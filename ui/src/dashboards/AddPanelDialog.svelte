<!-- Dialog that adds a panel from Explore to a new or an existing dashboard. -->
<script lang="ts">
  import type { DashboardSummary } from '#api';
  import { describeError } from '../api/client';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { navigate } from '../router.svelte';
  import { time } from '../time.svelte';
  import { fetchDashboard, listDashboards, newDashboard, saveDashboard } from './model/api';
  import { asList, type PanelJson } from './model/grafana';
  import { expandRows, nestCollapsedRows, withPanel } from './model/layout';

  let { panel, onclose }: { panel: PanelJson; onclose: () => void } = $props();

  let dashboards = $state.raw<DashboardSummary[]>([]);
  let title = $state('');
  let target = $state('');
  let newTitle = $state('');
  let errorMessage = $state('');

  listDashboards().then(
    (all) => (dashboards = all),
    (error) => (errorMessage = describeError(error)),
  );

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    try {
      const { dashboard, version } = target
        ? await fetchDashboard(target)
        : { dashboard: newDashboard(newTitle), version: 0 };
      const panels = nestCollapsedRows(withPanel(expandRows(asList(dashboard.panels)), { ...panel, title }));
      const { uid } = await saveDashboard({ ...dashboard, panels }, version);
      navigate(`dashboards/${encodeURIComponent(uid)}`, { from: time.from, to: time.to });
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

<Dialog title="Add to dashboard" {onclose}>
  <form class="stack" onsubmit={submit}>
    <label class="field">Panel title <input bind:value={title} required /></label>
    <label class="field">
      Dashboard
      <select bind:value={target}>
        <option value="">New dashboard</option>
        {#each dashboards as { uid, title, folder } (uid)}<option value={uid}>
            {title}{folder ? ` (${folder})` : ''}
          </option>{/each}
      </select>
    </label>
    {#if !target}<label class="field">
        Title of the new dashboard <input bind:value={newTitle} required />
      </label>{/if}
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <button class="primary">Add and open</button>
  </form>
</Dialog>
