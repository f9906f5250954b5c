<!-- Dialog that edits a panel's queries and common options. Other options are edited as JSON. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import QueryField from '../explore/QueryField.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { asList, asObject, type PanelJson, type Target } from './model/grafana';
  import Panel from './Panel.svelte';
  import type { VariableValues } from './model/variables';
  import { parseJson } from './model/text';

  interface Props {
    panel: PanelJson;
    values: VariableValues;
    onsave: (panel: PanelJson) => void;
    onclose: () => void;
  }
  let { panel, values, onsave, onclose }: Props = $props();

  const TYPES: [string, string][] = [
    ['timeseries', 'Time series'],
    ['stat', 'Stat'],
    ['gauge', 'Gauge'],
    ['bargauge', 'Bar gauge'],
    ['table', 'Table'],
    ['heatmap', 'Heatmap'],
    ['state-timeline', 'State timeline'],
    ['piechart', 'Pie chart'],
    ['text', 'Text'],
  ];
  const UNITS = [
    '',
    'short',
    'percentunit',
    'percent',
    's',
    'ms',
    'bytes',
    'binBps',
    'bps',
    'reqps',
    'ops',
    'celsius',
  ];

  // svelte-ignore state_referenced_locally (the dialog keeps the panel that it was opened with)
  let draft = $state.raw<PanelJson>(panel);
  let json = $state('');
  let errorMessage = $state('');
  const defaults = $derived(asObject(draft.fieldConfig?.defaults));
  const custom = $derived(asObject(defaults.custom));
  const targets = $derived(asList(draft.targets));

  const setDefault = (change: object) =>
    (draft = { ...draft, fieldConfig: { ...draft.fieldConfig, defaults: { ...defaults, ...change } } });
  const setTarget = (index: number, change: Target) =>
    (draft = {
      ...draft,
      targets: targets.map((target, other) => (other === index ? { ...target, ...change } : target)),
    });
  const parseNumber = (text: string) => (text.trim() === '' ? undefined : Number(text));

  function applyJson(): void {
    try {
      draft = parseJson(json) as PanelJson;
      errorMessage = '';
    } catch (error) {
      errorMessage = `Invalid JSON: ${String(error)}`;
    }
  }
</script>

<Dialog title={panel.title ? `Edit ${panel.title}` : 'New panel'} isWide {onclose}>
  <div class="stack">
    <div class="preview"><Panel panel={draft} {values} annotations={[]} /></div>
    <div class="row">
      <label class="field">
        Title <input
          value={draft.title ?? ''}
          oninput={(event) => (draft = { ...draft, title: event.currentTarget.value })}
        />
      </label>
      <label class="field">
        Visualization
        <select
          value={draft.type}
          onchange={(event) => (draft = { ...draft, type: event.currentTarget.value })}
        >
          {#if !TYPES.some(([type]) => type === draft.type)}<option value={draft.type}>
              {draft.type}
            </option>{/if}
          {#each TYPES as [type, name] (type)}<option value={type}>{name}</option>{/each}
        </select>
      </label>
      <label class="field">
        Unit <input
          list="units"
          size="10"
          value={String(defaults.unit ?? '')}
          onchange={(event) => setDefault({ unit: event.currentTarget.value })}
        />
      </label>
      <datalist id="units">
        {#each UNITS as unit (unit)}<option value={unit}></option>{/each}
      </datalist>
      <label class="field">
        Min <input
          size="6"
          value={String(defaults.min ?? '')}
          onchange={(event) => setDefault({ min: parseNumber(event.currentTarget.value) })}
        />
      </label>
      <label class="field">
        Max <input
          size="6"
          value={String(defaults.max ?? '')}
          onchange={(event) => setDefault({ max: parseNumber(event.currentTarget.value) })}
        />
      </label>
      {#if draft.type === 'timeseries'}
        <label class="row">
          <input
            type="checkbox"
            checked={asObject(custom.stacking).mode === 'normal'}
            onchange={(event) =>
              setDefault({
                custom: {
                  ...custom,
                  fillOpacity: 30,
                  stacking: { mode: event.currentTarget.checked ? 'normal' : 'none', group: 'A' },
                },
              })}
          /> Stacked
        </label>
      {/if}
    </div>
    {#if draft.type === 'text'}
      <label class="field">
        Text (Markdown)
        <textarea
          rows="8"
          value={String(asObject(draft.options).content ?? '')}
          oninput={(event) =>
            (draft = { ...draft, options: { mode: 'markdown', content: event.currentTarget.value } })}
        ></textarea>
      </label>
    {:else}
      {#each targets as target, index (index)}
        <div class="row query">
          <QueryField
            text={target.expr ?? ''}
            label="Query {index + 1}"
            onrun={(expr) => setTarget(index, { expr })}
          />
          <input
            aria-label="Legend of query {index + 1}"
            placeholder={'Legend: {{instance}}'}
            value={target.legendFormat ?? ''}
            onchange={(event) => setTarget(index, { legendFormat: event.currentTarget.value })}
          />
          <button
            class="icon"
            aria-label="Remove query {index + 1}"
            onclick={() => (draft = { ...draft, targets: targets.filter((_, other) => other !== index) })}
          >
            <Trash2 size={15} />
          </button>
        </div>
      {/each}
      <div class="row">
        <button
          class="small"
          onclick={() =>
            (draft = {
              ...draft,
              targets: [...targets, { refId: String.fromCharCode(65 + targets.length), expr: '' }],
            })}
        >
          <Plus size={14} /> Add query
        </button>
        <span class="quiet">Press Enter to run a query.</span>
      </div>
    {/if}
    <details ontoggle={() => (json = JSON.stringify(draft, null, 2))}>
      <summary>Edit as JSON</summary>
      <textarea class="mono" rows="14" aria-label="Panel JSON" bind:value={json}></textarea>
      <button class="small" onclick={applyJson}>Apply JSON</button>
    </details>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <div class="row">
      <button class="primary" onclick={() => onsave(draft)}>Done</button><button onclick={onclose}>
        Cancel
      </button>
    </div>
  </div>
</Dialog>

<style>
  .preview {
    height: 240px;
  }
  .query {
    flex-wrap: nowrap;
  }
  details textarea {
    width: 100%;
    margin: 8px 0;
  }
</style>
