<!-- The series limit of one value of the tenant's usage label, with its editor. -->
<script lang="ts">
  import type { TenantReport, UsageGroupReport } from '#api';
  import { describeError, post } from '../api/client';
  import { equalTo, selector } from '../api/promql';
  import { FieldError } from '../components/action.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import { currentTenant, session } from '../session.svelte';

  let { group }: { group: UsageGroupReport } = $props();

  /** The row for the groups beyond the largest ones. */
  const OTHERS = '__other__';
  let shown = $derived(String(group.seriesMax ?? 'unlimited'));
  /** Set while the limit is edited. */
  let typed = $state<string>();

  async function save(): Promise<void> {
    const name = selector('series_per_group_max', equalTo({ [group.label]: group.value }));
    const [path, value] = [
      `api/v1/admin/tenants/${encodeURIComponent(currentTenant())}`,
      typed?.trim() ?? '',
    ];
    const { data } = await post<TenantReport>(path, { set: `${name}=${value}` }).catch((error: unknown) => {
      throw new FieldError('value', describeError(error));
    });
    shown = data.settings.find((setting) => setting.name === name)?.value ?? value;
  }

  const stopEditing = () => (typed = undefined);
</script>

{#if typed !== undefined}
  <Form
    action="Save"
    onsubmit={save}
    onsaved={stopEditing}
    oncancel={stopEditing}
    isChanged={typed !== shown}
  >
    <Field
      label="Series limit"
      isLabelHidden
      name="value"
      bind:value={typed}
      size={12}
      {@attach (input: HTMLInputElement) => input.focus()}
    />
  </Form>
{:else if group.value !== OTHERS}
  <span class="mono">{shown}</span>
  {#if session.caller?.operates}
    <button
      class="small"
      aria-label="Edit the limit of {group.value || '(none)'}"
      onclick={() => (typed = shown)}
    >
      Edit
    </button>
  {/if}
{/if}
