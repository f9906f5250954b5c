<!-- What the dashboard is about: chosen in the address, so that a link has it. -->
<script lang="ts">
  import ChevronDown from '@lucide/svelte/icons/chevron-down';
  import Menu from '../components/Menu.svelte';
  import { change } from '../router.svelte';
  import { ALL, isFixed, type Values, type Variable } from './model/variables';

  let { values }: { values: Values } = $props();

  const SHOWN = 200;
  let filter = $state('');
  const shown = $derived(Object.values(values).filter((variable) => !isFixed(variable)));
  const title = ({ json }: Variable) => (json.hide === 1 ? '' : json.label || json.name);
  const textOf = (value: string) => (value === ALL ? 'All' : value);

  function choose({ json }: Variable, chosen: string[]): void {
    change({ [`var-${json.name}`]: chosen }, true);
  }
  function toggle(variable: Variable, value: string): void {
    const { chosen } = variable;
    if (value === ALL) choose(variable, [ALL]);
    else {
      const others = chosen.filter((other) => other !== ALL && other !== value);
      choose(variable, chosen.includes(value) && others.length ? others : [...others, value]);
    }
  }
</script>

<div class="row bar">
  {#each shown as variable (variable.json.name)}
    {const { json, options, chosen } = $derived(variable)}
    <div class="row variable">
      {#if json.type === 'textbox'}
        <label class="row">
          {title(variable)}
          <input
            value={chosen[0] ?? ''}
            onchange={(event) => choose(variable, [event.currentTarget.value])}
          />
        </label>
      {:else if json.multi}
        <span>{title(variable)}</span>
        <Menu label="{json.label || json.name}: {chosen.map(textOf).join(', ')}">
          {#snippet button()}<span class="chosen">{chosen.map(textOf).join(', ') || '–'}</span>
            <ChevronDown size={14} />{/snippet}
          {#snippet children()}
            <div class="options">
              <input bind:value={filter} placeholder="Filter" aria-label="Filter the options" />
              {#each [...(json.includeAll ? [ALL] : []), ...options]
                .filter((option) => textOf(option).toLowerCase().includes(filter.toLowerCase()))
                .slice(0, SHOWN) as option (option)}
                <label class="row">
                  <input
                    type="checkbox"
                    checked={chosen.includes(option)}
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
            value={chosen[0]}
            onchange={(event) => choose(variable, [event.currentTarget.value])}
          >
            {#each [...(json.includeAll ? [ALL] : []), ...options] as option (option)}<option value={option}>
                {textOf(option)}
              </option>{/each}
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
  .chosen {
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
