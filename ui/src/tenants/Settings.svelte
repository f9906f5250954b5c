<!-- Table that edits some of the tenant's settings. Settings without an override use the value for all tenants. -->
<script lang="ts">
  import type { TenantReport, TenantSettingReport } from '#api';
  import { get, describeError, type Parameters } from '../api/client';
  import { isConflict } from '../api/conditional';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { postWithConsent } from './expiry';
  import SettingRow from './SettingRow.svelte';

  let { isRetention }: { isRetention: boolean } = $props();

  const path = $derived(`api/v1/admin/tenants/${encodeURIComponent(currentTenant())}`);
  let settings = $state.raw<TenantSettingReport[]>([]);
  const shown = $derived(
    settings.filter(
      ({ name }) => /^(retention|archive_retention|quantile_sketches)/.test(name) === isRetention,
    ),
  );
  let errorMessage = $state('');

  async function load(): Promise<void> {
    try {
      settings = (await get<TenantReport>(path)).data.settings;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  $effect(() => void load());

  /** Changes a setting, unless it no longer has the value that the table shows. */
  async function save({ name, value }: TenantSettingReport, change: Parameters): Promise<boolean> {
    try {
      const saved = await postWithConsent<TenantReport>(path, { ...change, expect: `${name}=${value}` });
      settings = saved?.settings ?? settings;
      return saved !== undefined;
    } catch (error) {
      if (isConflict(error)) await load();
      const stored = settings.find((setting) => setting.name === name)?.value;
      if (stored === value) throw error;

      if (stored === undefined) errorMessage = `Nothing was saved: someone else has removed ${name}.`;
      const text = `Nothing was saved: someone else has changed this to ${stored}. Repeat your change to replace that.`;
      throw new Error(text, { cause: error });
    }
  }
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
<ScrollArea label={isRetention ? 'Retention' : 'Limits'} isCard>
  <table>
    <thead>
      <tr><th>Setting</th><th>Value</th><th>Source</th><th><span class="hidden">Actions</span></th></tr>
    </thead>
    <tbody>
      {#each shown as setting (setting.name)}
        <SettingRow {setting} onchange={(change) => save(setting, change)} />
      {/each}
    </tbody>
  </table>
</ScrollArea>
