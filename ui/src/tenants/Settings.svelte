<!-- Table that edits some of the tenant's settings. Settings without an override use the value for all tenants. -->
<script lang="ts">
  import type { TenantReport, TenantSettingReport } from '#api';
  import { get, describeError, type Parameters } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { guardChanges } from '../unsaved';
  import { isConflict } from './conflict';
  import { postWithConsent } from './expiry';

  let { isRetention }: { isRetention: boolean } = $props();

  const path = $derived(`api/v1/admin/tenants/${encodeURIComponent(currentTenant())}`);
  let settings = $state.raw<TenantSettingReport[]>([]);
  const shown = $derived(
    settings.filter(({ name }) => /^(retention|quantile_sketches)/.test(name) === isRetention),
  );
  let edited = $state('');
  let value = $state('');
  let errorMessage = $state('');
  let conflict = $state('');

  const valueOf = (all: TenantSettingReport[], name: string) =>
    all.find((one) => one.name === name)?.value ?? '';
  $effect(() => guardChanges(() => edited !== '' && value !== valueOf(settings, edited)));

  async function load(): Promise<void> {
    try {
      settings = (await get<TenantReport>(path)).data.settings;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  $effect(() => void load());

  /** Changes a setting, unless it no longer has the value that the table shows. */
  async function save({ name, value: expected }: TenantSettingReport, change: Parameters): Promise<void> {
    const request = { ...change, expect: `${name}=${expected}` };
    [errorMessage, conflict] = ['', ''];
    try {
      const saved = await postWithConsent<TenantReport>(path, request);
      if (!saved) return;
      settings = saved.settings;
      if (edited === name) edited = '';
    } catch (error) {
      if (!isConflict(error)) return void (errorMessage = describeError(error));
      await load();
      conflict = name;
    }
  }
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if conflict && !valueOf(settings, conflict)}
  <Notice kind="warn">Nothing was saved: someone else has removed <code>{conflict}</code>.</Notice>
{/if}
<ScrollArea label={isRetention ? 'Retention' : 'Limits'} isCard>
  <table>
    <thead>
      <tr><th>Setting</th><th>Value</th><th>Source</th><th><span class="hidden">Actions</span></th></tr>
    </thead>
    <tbody>
      {#each shown as setting (setting.name)}
        <tr>
          <td>
            <b class="mono">{setting.name}</b>
            <div class="quiet">{setting.help}</div>
          </td>
          <td>
            {#if edited === setting.name}
              <form
                class="row"
                onsubmit={(event) => {
                  event.preventDefault();
                  void save(setting, { set: `${setting.name}=${value}` });
                }}
              >
                <input bind:value aria-label={setting.name} size="12" />
                <button class="small primary">Save</button>
              </form>
            {:else}<span class="mono">{setting.value}</span>{/if}
            {#if conflict === setting.name}
              <Notice kind="warn">
                Nothing was saved: someone else has changed this to <b>{setting.value}</b>. Repeat your change
                to replace that.
              </Notice>
            {/if}
          </td>
          <td><span class={['tag', { accent: setting.origin === 'tenant' }]}>{setting.origin}</span></td>
          <td class="row actions">
            <button
              class="small"
              aria-label="Edit {setting.name}"
              onclick={() => ([edited, value, conflict] = [setting.name, setting.value, ''])}
            >
              Edit
            </button>
            {#if !['all tenants', 'built in'].includes(setting.origin)}
              <button
                class="small"
                aria-label="Reset {setting.name}"
                onclick={() => save(setting, { unset: setting.name })}
              >
                Reset
              </button>
            {/if}
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</ScrollArea>

<style>
  .actions {
    flex-wrap: nowrap;
    justify-content: flex-end;
  }
</style>
