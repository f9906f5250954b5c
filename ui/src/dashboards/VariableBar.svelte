<!-- Selectors for dashboard variables. The selection is stored in the URL, so links include it. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import Menu from '../components/Menu.svelte';
  import { route, updateQuery } from '../router.svelte';
  import { time } from '../time.svelte';
  import FilterBar from './FilterBar.svelte';
  import { parametersOfChoice } from './model/selection';
  import { ALL, isFixed, textOf, type VariableValues, type Variable } from './model/variables';
  import VariableMenu from './VariableMenu.svelte';

  let { values }: { values: VariableValues } = $props();

  /** Longer lists can be searched. */
  const PLAIN_OPTIONS_MAX = 200;
  let choices = 0;

  const shown = $derived(Object.values(values).filter((variable) => !isFixed(variable)));
  const title = ({ json }: Variable) => (json.hide === 1 ? '' : json.label || json.name);

  async function select({ json: { name } }: Variable, selected: string[]): Promise<void> {
    const choice = ++choices;
    const page = route.path.join('/');
    const list = Object.values(values).map(({ json }) => json);
    const fromUrl = (name: string) => route.query.getAll(`var-${name}`);

    const parameters = await parametersOfChoice(list, time.range, fromUrl, { name, selected });
    if (choice === choices && page === route.path.join('/')) updateQuery(parameters, true);
  }

  function toggle(variable: Variable, value: string): void {
    const { selected } = variable;
    if (value === ALL || !variable.json.multi) void select(variable, [value]);
    else {
      const others = selected.filter((other) => other !== ALL && other !== value);
      void select(variable, selected.includes(value) && others.length ? others : [...others, value]);
    }
  }
</script>

<div class="row bar">
  {#each shown as variable (variable.json.name)}
    {const { json, options, selected } = $derived(variable)}
    {const summary = $derived(selected.map((value) => textOf(variable, value)).join(', '))}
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
      {:else if json.multi || variable.isTruncated || options.length > PLAIN_OPTIONS_MAX}
        <span>{title(variable)}</span>
        <Menu label="{json.label || json.name}: {summary}">
          {#snippet button()}<span class="selected">{summary || '–'}</span>
            <ChevronDown size={14} />{/snippet}
          {#snippet children(close)}
            <VariableMenu
              {variable}
              {values}
              onchoose={(value) => (toggle(variable, value), json.multi || close())}
            />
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
            {#each new Set([...(json.includeAll ? [ALL] : []), ...options, ...selected]) as option (option)}
              <option value={option}>{textOf(variable, option)}</option>
            {/each}
          </select>
        </label>
      {/if}
    </div>
  {/each}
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
</style>
