<!-- Edits the mappings of single values to texts and colours. Other kinds of mappings are kept. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import { asObject, type Json } from '../model/grafana';
  import ColourSelect from './ColourSelect.svelte';

  interface Row {
    value: string;
    text?: string;
    color?: string;
  }

  let { mappings, onchange }: { mappings: Json[]; onchange: (mappings: Json[]) => void } = $props();

  const others = $derived(mappings.filter(({ type }) => type !== 'value'));
  const rows = $derived(
    mappings
      .filter(({ type }) => type === 'value')
      .flatMap(({ options }) =>
        Object.entries(asObject(options)).map(([value, result]): Row => ({ ...asObject(result), value })),
      ),
  );

  const change = (rows: Row[]) =>
    onchange([
      ...rows.map(({ value, ...result }) => ({ type: 'value', options: { [value]: result } })),
      ...others,
    ]);
</script>

<fieldset class="field">
  <legend>Value mappings</legend>
  {#each rows as row, index (index)}
    {const update = (changes: Partial<Row>) => change(rows.with(index, { ...row, ...changes }))}
    <div class="row">
      <input
        size="5"
        aria-label="Value of mapping {index + 1}"
        value={row.value}
        onchange={(event) => update({ value: event.currentTarget.value })}
      />
      <input
        size="10"
        aria-label="Text of mapping {index + 1}"
        placeholder="Text"
        value={row.text ?? ''}
        onchange={(event) => update({ text: event.currentTarget.value })}
      />
      <ColourSelect
        label="Colour of mapping {index + 1}"
        colour={row.color ?? ''}
        onchange={(color) => update({ color })}
      />
      <button
        type="button"
        class="icon"
        aria-label="Remove mapping {index + 1}"
        onclick={() => change(rows.toSpliced(index, 1))}
      >
        <Trash2 size={15} />
      </button>
    </div>
  {/each}
  {#if others.length}<p class="quiet">Edit the {others.length} other mappings as JSON.</p>{/if}
  <div>
    <button type="button" class="small" onclick={() => change([...rows, { value: String(rows.length) }])}>
      <Plus size={14} /> Add mapping
    </button>
  </div>
</fieldset>
