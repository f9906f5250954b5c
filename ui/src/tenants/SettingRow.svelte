<!-- One setting of a tenant, with its editor. The URL parameter `setting` scrolls to it. -->
<script lang="ts">
  import type { TenantSettingReport } from '#api';
  import { describeError, type Parameters } from '../api/client';
  import { Action, FieldError } from '../components/action.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import Notice from '../components/Notice.svelte';
  import { route } from '../router.svelte';

  interface Props {
    setting: TenantSettingReport;
    /** Returns false if the user has decided against the change. */
    onchange: (change: Parameters) => Promise<boolean>;
  }
  let { setting, onchange }: Props = $props();

  const { name, value, effective, origin, help } = $derived(setting);
  const isLinked = $derived(route.query.get('setting') === name);
  const resetting = new Action();
  /** Set while the setting is edited. */
  let typed = $state<string>();

  async function save(): Promise<boolean> {
    return onchange({ set: `${name}=${typed?.trim()}` }).catch((error: unknown) => {
      throw new FieldError('value', describeError(error));
    });
  }

  const stopEditing = () => (typed = undefined);
</script>

<tr
  class={{ linked: isLinked }}
  {@attach (row) => void (isLinked && row.scrollIntoView({ block: 'center' }))}
>
  <td>
    <b class="mono">{name}</b>
    <div class="quiet">{help}</div>
  </td>
  <td>
    {#if typed === undefined}
      <span class="mono">{value}</span>
      {#if effective}<div class="quiet">In effect: {effective}</div>{/if}
    {:else}
      <Form
        action="Save"
        onsubmit={save}
        onsaved={stopEditing}
        oncancel={stopEditing}
        isChanged={typed !== value}
      >
        <Field
          label={name}
          isLabelHidden
          name="value"
          bind:value={typed}
          size={12}
          {@attach (input: HTMLInputElement) => input.focus()}
        />
      </Form>
    {/if}
    {#if resetting.error}<Notice kind="bad">{resetting.error.message}</Notice>{/if}
  </td>
  <td><span class={['tag', { accent: origin === 'tenant' }]}>{origin}</span></td>
  <td class="row actions">
    {#if typed === undefined}
      <button class="small" aria-label="Edit {name}" onclick={() => (typed = value)}>Edit</button>
      {#if origin === 'tenant'}
        <button
          class="small"
          aria-label="Reset {name}"
          onclick={() => resetting.run(() => onchange({ unset: name }))}
        >
          Reset
        </button>
      {/if}
    {/if}
  </td>
</tr>

<style>
  .linked {
    outline: 2px solid var(--accent);
    outline-offset: -2px;
  }

  .actions {
    flex-wrap: nowrap;
    justify-content: flex-end;
  }
</style>
