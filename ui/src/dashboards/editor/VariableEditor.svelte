<!-- Form for one dashboard variable, with a preview of its options. -->
<script lang="ts">
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import { time } from '../../time.svelte';
  import type { VariableJson } from '../model/grafana';
  import { parseVariableQuery, queryText } from '../model/options';
  import { resolveVariables } from '../model/selection';

  interface Props {
    variable: VariableJson;
    /** The variables before it, which its query may use. */
    earlier: VariableJson[];
    onchange: (variable: VariableJson) => void;
    onremove: () => void;
  }

  let { variable, earlier, onchange, onremove }: Props = $props();

  const PREVIEW_MAX = 8;
  /** For each type: its name, the label of its query, and an example. */
  const TYPES: Record<string, [string, string?, string?]> = {
    query: ['Label values'],
    custom: ['List', 'Values', 'production, staging'],
    interval: ['Interval', 'Values', '1m, 5m, 1h'],
    textbox: ['Text box', 'Default value'],
    constant: ['Constant', 'Value'],
    adhoc: ['Ad hoc filters'],
  };

  const [, queryLabel, example] = $derived(TYPES[variable.type] ?? []);
  const query = $derived(queryText(variable));
  const parsed = $derived(query ? parseVariableQuery(query) : { kind: 'values', label: '', selector: '' });
  const preview = $derived(
    resolveVariables([...earlier, variable], time.range, () => []).then((all) => all[variable.name]),
  );

  const update = (changes: Partial<VariableJson>) => onchange({ ...variable, ...changes });
  const setQuery = (query: string) =>
    update({ query, definition: undefined, current: undefined, options: [] });
  const setLabelValues = (label = '', selector = '') =>
    setQuery(`label_values(${selector ? `${selector}, ` : ''}${label || variable.name || 'job'})`);
</script>

{#snippet input(
  label: string,
  value: string | null | undefined,
  onchange: (value: string) => void,
  placeholder = '',
)}
  <label class="field">
    {label}
    <input
      value={value ?? ''}
      {placeholder}
      onchange={(event) => onchange(event.currentTarget.value.trim())}
    />
  </label>
{/snippet}

<fieldset class="stack">
  <legend>Variable {earlier.length + 1}</legend>
  <div class="row">
    <label class="field">
      Name <input
        value={variable.name}
        required
        pattern="\w+"
        title="Letters, digits and _"
        placeholder="job"
        onchange={(event) => update({ name: event.currentTarget.value })}
      />
    </label>
    {@render input('Display name', variable.label, (label) => update({ label }))}
    <label class="field">
      Type
      <select
        value={variable.type}
        onchange={(event) => update({ type: event.currentTarget.value, query: '', current: undefined })}
      >
        {#each new Set([...Object.keys(TYPES), variable.type]) as type (type)}<option value={type}>
            {TYPES[type]?.[0] ?? type}
          </option>{/each}
      </select>
    </label>
  </div>
  <div class="row">
    {#if variable.type === 'query' && parsed?.kind === 'values'}
      {@render input('Label', parsed.label, (label) => setLabelValues(label, parsed.selector), 'job')}
      {@render input(
        'Of series (empty: all)',
        parsed.selector,
        (selector) => setLabelValues(parsed.label, selector),
        'up',
      )}
    {:else if variable.type === 'query' || queryLabel}
      {@render input(queryLabel ?? 'Query', query, setQuery, example)}
    {/if}
    {#if variable.type === 'query'}{@render input('Regex filter', variable.regex, (regex) =>
        update({ regex }),
      )}{/if}
  </div>
  <div class="row spread">
    <div class="row">
      {#if variable.type === 'query' || variable.type === 'custom'}
        <label class="row">
          <input
            type="checkbox"
            checked={variable.multi}
            onchange={(event) => update({ multi: event.currentTarget.checked })}
          /> Several values
        </label>
        <label class="row">
          <input
            type="checkbox"
            checked={variable.includeAll}
            onchange={(event) => update({ includeAll: event.currentTarget.checked })}
          /> Offer All
        </label>
      {/if}
    </div>
    <button type="button" class="icon" aria-label="Remove variable {variable.name}" onclick={onremove}>
      <Trash2 size={15} />
    </button>
  </div>
  {#if variable.name && query}
    <p class="quiet" role="status">
      Use it as <code>${variable.name}</code> in queries.
      {#await preview then resolved}
        {resolved?.error ??
          `${resolved?.isTruncated ? 'Over ' : ''}${resolved?.options.length} values: ${resolved?.options.slice(0, PREVIEW_MAX).join(', ')}`}
      {/await}
    </p>
  {/if}
</fieldset>
