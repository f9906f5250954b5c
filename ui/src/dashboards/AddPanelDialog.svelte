<!-- Dialog that adds a panel from Explore to a new or an existing dashboard. -->
<script lang="ts">
  import type { DashboardSummary } from '#api';
  import { describeError } from '../api/client';
  import { randomId } from '../api/random-id';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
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

  /** A second attempt conflicts with the first if that was stored, instead of creating another dashboard. */
  const newUid = randomId();
  let uid = '';

  async function add(): Promise<void> {
    const { dashboard, version } = target
      ? await fetchDashboard(target)
      : { dashboard: { ...newDashboard(newTitle.trim()), uid: newUid }, version: 0 };
    const panels = nestCollapsedRows(withPanel(expandRows(asList(dashboard.panels)), { ...panel, title }));
    ({ uid } = await saveDashboard({ ...dashboard, panels }, version));
  }

  const open = () => navigate(`dashboards/${encodeURIComponent(uid)}`, { from: time.from, to: time.to });
</script>

<Dialog title="Add to dashboard" {onclose}>
  <Form action="Add and open" onsubmit={add} onsaved={open} createsObject>
    <Field label="Panel title" name="panel" bind:value={title} required />
    <label class="field">
      Dashboard
      <select bind:value={target}>
        <option value="">New dashboard</option>
        {#each dashboards as { uid, title, folder } (uid)}<option value={uid}>
            {title}{folder ? ` (${folder})` : ''}
          </option>{/each}
      </select>
    </label>
    {#if !target}<Field
        label="Title of the new dashboard"
        name="title"
        bind:value={newTitle}
        required
        pattern=".*\S.*"
      />{/if}
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
  </Form>
</Dialog>
