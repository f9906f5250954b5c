<!-- Table that edits some of the tenant's settings. Settings without an override use the value for all tenants. -->
<script lang="ts">
  import { get, post, describeError } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { currentTenant } from '../session.svelte';
  import { parseDuration } from '../time.svelte';

  let { isRetention }: { isRetention: boolean } = $props();

  interface Setting {
    name: string;
    value: string;
    origin: string;
    help: string;
  }
  const path = $derived(`api/v1/admin/tenants/${encodeURIComponent(currentTenant())}`);
  let settings = $state.raw<Setting[]>([]);
  let edited = $state('');
  let value = $state('');
  let errorMessage = $state('');

  /** Asks before a change that deletes samples. */
  async function confirmRetention(change: Record<string, string>): Promise<boolean> {
    const { data } = await post<{ settings: Setting[] }>(path, { ...change, dry_run: 'true' });
    const seconds = (all: Setting[], name: string) =>
      parseDuration(all.find((one) => one.name === name)?.value ?? '') ?? Infinity;
    const shorter = data.settings.filter(
      ({ name }) => name.startsWith('retention') && seconds(data.settings, name) < seconds(settings, name),
    );
    const list = shorter.map(({ name, value }) => `${name} to ${value}`).join(', ');
    return !shorter.length || confirm(`This shortens ${list}. Older samples will be deleted. Continue?`);
  }

  async function send(change?: Record<string, string>): Promise<void> {
    try {
      if (change && isRetention && !(await confirmRetention(change))) return;
      const { data } = await (change
        ? post<{ settings: Setting[] }>(path, change)
        : get<{ settings: Setting[] }>(path));
      [settings, edited, errorMessage] = [data.settings, '', ''];
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  $effect(() => void send());
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
<ScrollArea label={isRetention ? 'Retention' : 'Limits'} isCard>
  <table>
    <thead>
      <tr><th>Setting</th><th>Value</th><th>Source</th><th><span class="hidden">Actions</span></th></tr>
    </thead>
    <tbody>
      {#each settings.filter(({ name }) => name.startsWith('retention') === isRetention) as setting (setting.name)}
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
                  void send({ set: `${setting.name}=${value}` });
                }}
              >
                <input bind:value aria-label={setting.name} size="12" />
                <button class="small primary">Save</button>
              </form>
            {:else}<span class="mono">{setting.value}</span>{/if}
          </td>
          <td><span class={['tag', { accent: setting.origin === 'tenant' }]}>{setting.origin}</span></td>
          <td class="row actions">
            <button
              class="small"
              aria-label="Edit {setting.name}"
              onclick={() => ([edited, value] = [setting.name, setting.value])}
            >
              Edit
            </button>
            {#if !['all tenants', 'built in'].includes(setting.origin)}
              <button
                class="small"
                aria-label="Reset {setting.name}"
                onclick={() => send({ unset: setting.name })}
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
