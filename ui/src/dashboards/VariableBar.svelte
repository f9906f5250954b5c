<!-- Selectors for dashboard variables. The selection is stored in the URL, so links include it. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import Menu from '../components/Menu.svelte';
  import { updateQuery } from '../router.svelte';
  import Notice from '../components/Notice.svelte';
  import FilterBar from './FilterBar.svelte';
  import { ALL, isFixed, type VariableValues, type Variable } from './model/variables';

  let { values }: { values: VariableValues } = $props();

  const OPTIONS_MAX = 200;
  let filter = $state('');
  const shown = $derived(Object.values(values).filter((variable) => !isFixed(variable)));
  const title = ({ json }: Variable) => (json.hide === 1 ? '' : json.label || json.name);

  function select({ json }: Variable, selected: string[]): void {
    updateQuery({ [`var-${json.name}`]: selected }, true);
  }
  function toggle(variable: Variable, value: string): void {
    const { selected } = variable;
    if (value === ALL) select(variable, [ALL]);
    else {
      const others = selected.filter((other) => other !== ALL && other !== value);
      select(variable, selected.includes(value) && others.length ? others : [...others, value]);
    }
  }
</script>

<div class="row bar">
  {#each shown as variable (variable.json.name)}
    {const { json, options, selected } = $derived(variable)}
    {const textOf = (value: string) => (value === ALL ? 'All' : (variable.texts?.get(value) ?? value))}
    <div class="row variable" title={json.description ? String(json.description) : undefined}>
      {#if json.type === 'adhoc'}
        <FilterBar
          label={json.label || json.name}
          {selected}
          onchange={(filters) => select(variable, filters)}
        />
      {:else if json.type === 'textbox'}
        <label class="row">
          {title(variable)}
          <input
            value={selected[0] ?? ''}
            onchange={(event) => select(variable, [event.currentTarget.value])}
          />
        </label>
      {:else if json.multi}
        <span>{title(variable)}</span>
        <Menu label="{json.label || json.name}: {selected.map(textOf).join(', ')}">
          {#snippet button()}<span class="selected">{selected.map(textOf).join(', ') || '–'}</span>
            <ChevronDown size={14} />{/snippet}
          {#snippet children()}
            <div class="options">
              <input bind:value={filter} placeholder="Filter" aria-label="Filter the options" />
              {#each [...(json.includeAll ? [ALL] : []), ...options]
                .filter((option) => textOf(option).toLowerCase().includes(filter.toLowerCase()))
                .slice(0, OPTIONS_MAX) as option (option)}
                <label class="row">
                  <input
                    type="checkbox"
                    checked={selected.includes(option)}
                    onchange={() => toggle(variable, option)}
                  />
                  {textOf(option)}
                </label>
              {/each}
            </div>
          {/snippet}
        </Menu>
      {:else}
        <label class="row">
          {title(variable)}
          <select
            aria-label={json.label || json.name}
            value={selected[0]}
            onchange={(event) => select(variable, [event.currentTarget.value])}
          >
            {#each [...(json.includeAll ? [ALL] : []), ...options] as option (option)}<option value={option}>
                {textOf(option)}
              </option>{/each}
          </select>
        </label>
      {/if}
    </div>
  {/each}
  {#each Object.values(values).filter(({ error }) => error) as { json, error } (json.name)}<Notice kind="bad">
      Variable {json.name}: {error}
    </Notice>{/each}
</div>

<style>
  .bar {
    gap: 8px 16px;
  }
  .variable {
    gap: 6px;
  }
  select {
    max-width: 260px;
  }
  .selected {
    max-width: 220px;
    overflow: hidden;
    text-overflow: ellipsis;
  }
  .options {
    display: flex;
    flex-direction: column;
    gap: 4px;
    max-height: 340px;
    padding: 4px;
    overflow: auto;
  }
  .options label {
    flex-wrap: nowrap;
    font-weight: 400;
  }
</style>
