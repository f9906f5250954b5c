<!-- Edits a panel's thresholds: a base colour, and a colour from each value on. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import { asList, type Json } from '../model/grafana';
  import ColourSelect from './ColourSelect.svelte';

  interface Step {
    value: number | null;
    color: string;
  }

  let { thresholds, onchange }: { thresholds: Json; onchange: (thresholds: Json) => void } = $props();

  const steps = $derived(asList(thresholds.steps as Step[]));

  function change([base = { value: null, color: 'green' }, ...others]: Step[]): void {
    onchange({
      mode: 'absolute',
      ...thresholds,
      steps: [base, ...others.sort((a, b) => Number(a.value) - Number(b.value))],
    });
  }

  const add = () =>
    change([
      steps[0] ?? { value: null, color: 'green' },
      ...steps.slice(1),
      { value: steps.length > 1 ? Number(steps.at(-1)?.value) + 10 : 80, color: 'red' },
    ]);
</script>

<fieldset class="field">
  <legend>Thresholds{thresholds.mode === 'percentage' ? ' (percent of the range)' : ''}</legend>
  {#each steps as step, index (index)}
    <div class="row">
      <ColourSelect
        label={index ? `Colour of threshold ${index}` : 'Base colour'}
        colour={step.color}
        onchange={(color) => change(steps.with(index, { ...step, color }))}
      />
      {#if index}
        <input
          type="number"
          step="any"
          aria-label="Value of threshold {index}"
          value={step.value}
          onchange={(event) =>
            change(steps.with(index, { ...step, value: Number(event.currentTarget.value) }))}
        />
        <button
          type="button"
          class="icon"
          aria-label="Remove threshold {index}"
          onclick={() => change(steps.toSpliced(index, 1))}
        >
          <Trash2 size={15} />
        </button>
      {:else}<span class="quiet">below all thresholds</span>{/if}
    </div>
  {/each}
  <div><button type="button" class="small" onclick={add}><Plus size={14} /> Add threshold</button></div>
</fieldset>

<style>
  input {
    width: 110px;
  }
</style>
