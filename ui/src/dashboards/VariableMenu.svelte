<!-- Searchable list of a variable's options. If not all were loaded, it searches on the server. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import { time } from '../time.svelte';
  import { type Options, searchOptions } from './model/options';
  import { ALL, textOf, valuesBefore, type Variable, type VariableValues } from './model/variables';

  interface Props {
    variable: Variable;
    values: VariableValues;
    onchoose: (value: string) => void;
  }
  let { variable, values, onchoose }: Props = $props();

  const SHOWN_MAX = 200;
  const SEARCH_DELAY_MS = 250;

  let filter = $state('');
  let found = $state.raw<Options & { filter: string }>();
  let errorMessage = $state('');

  const { json, selected } = $derived(variable);
  const asksServer = $derived(Boolean(variable.isTruncated && filter));
  const isSearching = $derived(asksServer && found?.filter !== filter && !errorMessage);
  const source = $derived(asksServer && found?.filter === filter ? found : variable);
  const matches = $derived.by(() => {
    const unlisted = selected.filter((value) => !source.options.slice(0, SHOWN_MAX).includes(value));
    const all = new Set([...(json.includeAll ? [ALL] : []), ...unlisted, ...source.options]);
    return [...all].filter((option) => textOf(source, option).toLowerCase().includes(filter.toLowerCase()));
  });

  $effect(() => {
    errorMessage = '';
    if (!asksServer) return;

    const text = filter;
    const search = () =>
      searchOptions(
        json,
        valuesBefore(json.name, values),
        untrack(() => time.range),
        text,
      ).then(
        (options) => text === filter && (found = { ...options, filter: text }),
        (error) => text === filter && (errorMessage = describeError(error)),
      );
    const timer = setTimeout(search, SEARCH_DELAY_MS);
    return () => clearTimeout(timer);
  });
</script>

<div class="options">
  <input
    bind:value={filter}
    placeholder="Filter"
    aria-label="Filter the options"
    {@attach (input) => input.focus()}
  />
  <div class="list">
    {#each matches.slice(0, SHOWN_MAX) as option (option)}
      {#if json.multi}
        <label class="row">
          <input type="checkbox" checked={selected.includes(option)} onchange={() => onchoose(option)} />
          {textOf(source, option)}
        </label>
      {:else}
        <button class="item" aria-current={selected.includes(option)} onclick={() => onchoose(option)}>
          {textOf(source, option)}
        </button>
      {/if}
    {/each}
  </div>
  <div class="quiet" role="status">
    {#if errorMessage}{errorMessage}
    {:else if isSearching}<Loading />
    {:else if source.isTruncated || matches.length > SHOWN_MAX}There are more values. Type to search all.
    {:else if !matches.length}No value matches.{/if}
  </div>
</div>

<style>
  .options,
  .list {
    display: flex;
    flex-direction: column;
    gap: 4px;
  }
  .options {
    padding: 4px;
  }
  .list {
    max-height: 300px;
    overflow: auto;
  }
  .list > * {
    flex: none;
    min-height: 24px;
  }
  label {
    flex-wrap: nowrap;
    font-weight: 400;
    white-space: nowrap;
  }
  .list .item[aria-current='true'] {
    font-weight: 650;
  }
</style>
