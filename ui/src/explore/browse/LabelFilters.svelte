<!-- The label filters of the metric browser, and a form that adds one. -->
<script lang="ts">
  import X from '@lucide/svelte/icons/x';
  import { matcher, type Matcher, selector } from '../../api/promql';
  import { search } from '../../api/search';
  import { updateQuery } from '../../router.svelte';
  import { filterParameter } from './listing';

  let { metric, filters }: { metric: string; filters: Matcher[] } = $props();

  const DEBOUNCE_MS = 120;
  const id = $props.id();

  let label = $state('job');
  let value = $state('');
  let focused = $state<'label_names' | 'label_values'>();
  let suggestions = $state.raw<string[]>([]);

  $effect(() => {
    suggestions = [];
    const target = focused;
    if (!target || (target === 'label_values' && !label)) return;

    const others = filters.filter(({ name }) => name !== label);
    const match = metric || others.length ? selector(metric, others) : undefined;
    const [text, parameters] = target === 'label_names' ? [label, {}] : [value, { label }];
    const controller = new AbortController();
    const timer = setTimeout(() => {
      search(target, text, { ...parameters, 'match[]': match }, controller.signal).then(
        (found) => (suggestions = found),
        // Suggestions are optional: the inputs accept any text.
        () => {},
      );
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  });

  const setFilter = (name: string, to?: string) =>
    updateQuery({ [filterParameter(name)]: to, page: undefined }, true);

  function add(event: SubmitEvent): void {
    event.preventDefault();
    setFilter(label.trim(), value);
    value = '';
  }
</script>

<form class="row" onsubmit={add}>
  <label class="field">
    Label
    <input bind:value={label} list={id} required pattern=".*\S.*" onfocus={() => (focused = 'label_names')} />
  </label>
  <label class="field">
    Value
    <input bind:value list={id} required onfocus={() => (focused = 'label_values')} />
  </label>
  <datalist {id}>
    {#each suggestions as suggestion (suggestion)}<option value={suggestion}></option>{/each}
  </datalist>
  <button>Add filter</button>
  {#each filters as filter, index (index)}
    <button
      type="button"
      class="mono filter"
      aria-label="Remove filter {matcher(filter)}"
      onclick={() => setFilter(filter.name)}
    >
      {matcher(filter)}<X size={14} />
    </button>
  {/each}
</form>

<style>
  form {
    align-items: flex-end;
  }
  input {
    width: 120px;
  }
  .filter {
    background: var(--accent-ground);
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
