<!-- The filters of an ad hoc variable, and a form that adds one. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import X from '@lucide/svelte/icons/x';
  import { search } from '../api/search';
  import Menu from '../components/Menu.svelte';
  import { decodeFilters, encodeFilter, type Filter, OPERATORS } from './model/filters';

  let {
    label,
    selected,
    onchange,
  }: { label: string; selected: string[]; onchange: (selected: string[]) => void } = $props();

  /** In the URL, this overrides the filters that were saved with the dashboard. */
  const NO_FILTERS = 'none';
  const id = $props.id();
  const filters = $derived(decodeFilters(selected));
  let draft = $state<Filter>({ key: '', operator: '=', value: '' });

  const change = (filters: Filter[]) => onchange(filters.length ? filters.map(encodeFilter) : [NO_FILTERS]);
</script>

{#snippet suggestions(name: string, request: Promise<string[]> | string[])}
  <datalist id="{id}-{name}">
    {#await request then options}{#each options as option (option)}<option value={option}
        ></option>{/each}{:catch}{/await}
  </datalist>
{/snippet}

<span>{label}</span>
{#each filters as filter, index (index)}
  {const text = $derived(`${filter.key} ${filter.operator} ${filter.value}`)}
  <button
    class="small"
    aria-label="Remove the filter {text}"
    onclick={() => change(filters.toSpliced(index, 1))}
  >
    {text}
    <X size={13} />
  </button>
{/each}
<Menu label="Add a filter" kind="small icon">
  {#snippet button()}<Plus size={14} />{/snippet}
  {#snippet children(close)}
    <form
      class="stack"
      onsubmit={(event) => (event.preventDefault(), change([...filters, { ...draft }]), close())}
    >
      <label class="field">Label <input bind:value={draft.key} list="{id}-labels" required /></label>
      <label class="field">
        Operator <select bind:value={draft.operator}>
          {#each OPERATORS as operator (operator)}<option>{operator}</option>{/each}
        </select>
      </label>
      <label class="field">Value <input bind:value={draft.value} list="{id}-values" /></label>
      {@render suggestions('labels', search('label_names', draft.key))}
      {@render suggestions(
        'values',
        draft.key ? search('label_values', draft.value, { label: draft.key }) : [],
      )}
      <button class="primary">Add filter</button>
    </form>
  {/snippet}
</Menu>
