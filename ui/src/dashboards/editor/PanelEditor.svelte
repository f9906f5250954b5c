<!-- Dialog that edits a panel's queries and common options. Other options are edited as JSON. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import { describeError } from '../../api/client';
  import QueryField from '../../explore/QueryField.svelte';
  import Dialog from '../../components/Dialog.svelte';
  import Form from '../../components/Form.svelte';
  import Notice from '../../components/Notice.svelte';
  import {
    asList,
    asObject,
    atPath,
    describeOtherSource,
    type Json,
    otherSourceNotes,
    type PanelJson,
    type Target,
    withPath,
  } from '../model/grafana';
  import Panel from '../Panel.svelte';
  import type { VariableValues } from '../model/variables';
  import ColourSelect from './ColourSelect.svelte';
  import MappingsEditor from './MappingsEditor.svelte';
  import RepeatSelect from './RepeatSelect.svelte';
  import ThresholdsEditor from './ThresholdsEditor.svelte';
  import { convertPanel } from '../model/api';
  import { parsePanel } from '../model/text';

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
  const UNITS = 'short percentunit percent s ms bytes binBps bps reqps ops celsius'.split(' ');
  const SCHEMES: [string, string][] = [
    ['', 'Automatic'],
    ['palette-classic', 'By series'],
    ['thresholds', 'By thresholds'],
    ['continuous-GrYlRd', 'Green to red by value'],
    ['fixed', 'Single colour'],
  ];
  const CALCULATIONS: [string, string][] = [
    ['lastNotNull', 'Last'],
    ['mean', 'Mean'],
    ['min', 'Min'],
    ['max', 'Max'],
    ['sum', 'Total'],
  ];
  const LEGENDS: [string, string][] = [
    ['bottom', 'Below'],
    ['right', 'At the right'],
    ['hidden', 'Hidden'],
  ];
  const FIELD = 'fieldConfig.defaults';

  // svelte-ignore state_referenced_locally (the dialog keeps the panel that it was opened with)
  let draft = $state.raw<PanelJson>(panel);
  /** The preview lags behind while a query or the JSON is being typed. */
  let heldPreview = $state.raw<PanelJson>();
  /** The JSON as typed, with the draft that it stands for. */
  let typedJson = $state.raw<{ text: string; draft: PanelJson; error?: string }>();
  let isConverted = true;
  const json = $derived(
    typedJson?.draft === draft ? typedJson : { text: JSON.stringify(draft, null, 2), error: '' },
  );
  const targets = $derived(asList(draft.targets));
  const legend = $derived(asObject(draft.options?.legend));
  const isGraph = $derived(draft.type === 'timeseries');

  const valueAt = (path: string) => String(atPath(draft, path) ?? '');
  const set = (path: string, value: unknown) => (draft = withPath(draft, path, value));
  const setTarget = (index: number, change: Target) =>
    (draft = {
      ...draft,
      targets: targets.map((target, other) => (other === index ? { ...target, ...change } : target)),
    });
  const nextRefId = () =>
    [...'ABCDEFGHIJKLMNOPQRSTUVWXYZ'].find((id) => targets.every(({ refId }) => refId !== id));

  /** A table shows the current values of its series, with a column for each label. */
  function setType(type: string): void {
    const isTable = type === 'table';
    const changes =
      isTable || draft.type === 'table' ? { instant: isTable, format: isTable ? 'table' : undefined } : {};
    draft = { ...draft, type, targets: targets.map((target) => ({ ...target, ...changes })) };
  }

  function setThresholds(thresholds: Json): void {
    set(`${FIELD}.thresholds`, thresholds);
    if (isGraph && ['', 'off'].includes(valueAt(`${FIELD}.custom.thresholdsStyle.mode`)))
      set(`${FIELD}.custom.thresholdsStyle.mode`, 'dashed');
  }

  function setStacked(isStacked: boolean): void {
    set(`${FIELD}.custom.stacking`, { mode: isStacked ? 'normal' : 'none', group: 'A' });
    set(`${FIELD}.custom.fillOpacity`, isStacked ? 30 : 0);
  }

  function addQuery(): void {
    const { instant, range, format } = targets[0] ?? {};
    const datasource = otherSourceNotes(draft).length ? { type: 'prometheus' } : targets[0]?.datasource;
    draft = {
      ...draft,
      targets: [...targets, { refId: nextRefId(), expr: '', instant, range, format, datasource }],
    };
  }

  function typeQuery(index: number, expr: string): void {
    heldPreview ??= draft;
    setTarget(index, { expr });
  }

  function typeJson(text: string): void {
    heldPreview ??= draft;
    try {
      draft = parsePanel(text);
      typedJson = { text, draft };
      isConverted = false;
    } catch (error) {
      typedJson = { text, draft, error: `Invalid JSON: ${describeError(error)}` };
    }
  }

  /** Typed JSON may be of an old schema or of another data source, which only the server knows. */
  async function convert(): Promise<void> {
    while (!isConverted) {
      const sent = draft;
      const converted = await convertPanel(sent, values);
      if (draft !== sent) continue;

      if (typedJson?.draft === sent) typedJson = { ...typedJson, draft: converted };
      draft = converted;
      isConverted = true;
    }
  }

  /** If the conversion fails, Done tries it again and shows the error. */
  const showPreview = () =>
    convert().then(
      () => (heldPreview = undefined),
      () => {},
    );

  function useAsPromql(index: number): void {
    setTarget(index, { datasource: { type: 'prometheus' }, otherSource: undefined });
  }
</script>

{#snippet select(
  label: string,
  options: [string, string][],
  value: string,
  onchange: (value: string) => void,
)}
  <label class="field">
    {label}
    <select {value} onchange={(event) => onchange(event.currentTarget.value)}>
      {#if !options.some(([option]) => option === value)}<option>{value}</option>{/if}
      {#each options as [option, name] (option)}<option value={option}>{name}</option>{/each}
    </select>
  </label>
{/snippet}

{#snippet number(label: string, key: string)}
  <label class="field">
    {label}
    <input
      class="number"
      type="number"
      step="any"
      value={valueAt(`${FIELD}.${key}`)}
      onchange={({ currentTarget: { value } }) => set(`${FIELD}.${key}`, value ? Number(value) : undefined)}
    />
  </label>
{/snippet}

<Dialog
  title={panel.id === undefined ? 'New panel' : `Edit ${panel.title || 'panel'}`}
  isWide
  isChanged={draft !== panel}
  {onclose}
>
  <div class="preview"><Panel panel={heldPreview ?? draft} {values} annotations={[]} /></div>
  <Form action="Done" onsubmit={() => convert().then(() => onsave(draft))} canSubmit={!json.error}>
    <!-- A change of a field would replace the invalid JSON. -->
    <div class="stack" inert={Boolean(json.error)} onfocusout={showPreview}>
      <div class="row">
        <label class="field">
          Title <input
            value={draft.title ?? ''}
            oninput={(event) => set('title', event.currentTarget.value)}
          />
        </label>
        {@render select('Visualization', TYPES, draft.type ?? '', setType)}
        <label class="field">
          Description <input
            value={draft.description ?? ''}
            onchange={(event) => set('description', event.currentTarget.value)}
          />
        </label>
        <RepeatSelect {values} repeat={draft.repeat} onchange={(name) => set('repeat', name)} />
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
              onchange={(expr) => typeQuery(index, expr)}
              onrun={showPreview}
            />
            <input
              aria-label="Legend of query {index + 1}"
              placeholder={'Legend: {{instance}}'}
              value={target.legendFormat ?? ''}
              onchange={(event) => setTarget(index, { legendFormat: event.currentTarget.value })}
            />
            <button
              type="button"
              class="icon"
              aria-label="Remove query {index + 1}"
              onclick={() => (draft = { ...draft, targets: targets.filter((_, other) => other !== index) })}
            >
              <Trash2 size={15} />
            </button>
          </div>
          {#if target.otherSource}
            <Notice kind="warn">
              {describeOtherSource(target.otherSource)}
              <button type="button" class="small" onclick={() => useAsPromql(index)}>Run it as PromQL</button>
            </Notice>
          {/if}
        {/each}
        <div class="row">
          <button type="button" class="small" onclick={addQuery}>
            <Plus size={14} /> Add query
          </button>
          <span class="quiet">Press Enter to run a query.</span>
        </div>
        <div class="row">
          <label class="field">
            Unit <input
              list="units"
              size="10"
              value={valueAt(`${FIELD}.unit`)}
              onchange={(event) => set(`${FIELD}.unit`, event.currentTarget.value)}
            />
          </label>
          <datalist id="units">
            {#each UNITS as unit (unit)}<option value={unit}></option>{/each}
          </datalist>
          {@render number('Min', 'min')}
          {@render number('Max', 'max')}
          {@render number('Decimals', 'decimals')}
          {@render select('Colours', SCHEMES, valueAt(`${FIELD}.color.mode`), (mode) =>
            set(`${FIELD}.color`, mode ? { mode, fixedColor: 'blue' } : undefined),
          )}
          {#if valueAt(`${FIELD}.color.mode`) === 'fixed'}
            <ColourSelect
              label="Colour"
              colour={valueAt(`${FIELD}.color.fixedColor`)}
              onchange={(colour) => set(`${FIELD}.color.fixedColor`, colour)}
            />
          {/if}
          {#if isGraph}
            {@render select(
              'Legend',
              LEGENDS,
              legend.showLegend === false ? 'hidden' : String(legend.placement ?? 'bottom'),
              (place) =>
                set('options.legend', {
                  ...legend,
                  showLegend: place !== 'hidden',
                  placement: place === 'right' ? 'right' : 'bottom',
                }),
            )}
            <label class="row">
              <input
                type="checkbox"
                checked={valueAt(`${FIELD}.custom.stacking.mode`) === 'normal'}
                onchange={(event) => setStacked(event.currentTarget.checked)}
              /> Stacked
            </label>
          {:else if ['stat', 'gauge', 'bargauge', 'piechart'].includes(draft.type ?? '')}
            {@render select(
              'Calculation',
              CALCULATIONS,
              valueAt('options.reduceOptions.calcs') || 'lastNotNull',
              (name) => set('options.reduceOptions.calcs', [name]),
            )}
          {/if}
        </div>
        <div class="lists">
          <ThresholdsEditor
            thresholds={asObject(atPath(draft, `${FIELD}.thresholds`))}
            onchange={setThresholds}
          />
          {#if !isGraph}<MappingsEditor
              mappings={asList(atPath(draft, `${FIELD}.mappings`) as Json[])}
              onchange={(mappings) => set(`${FIELD}.mappings`, mappings)}
            />{/if}
        </div>
      {/if}
    </div>
    <details>
      <summary>Edit as JSON</summary>
      <textarea
        class="mono"
        rows="14"
        aria-label="Panel JSON"
        bind:value={() => json.text, typeJson}
        onblur={showPreview}></textarea>
    </details>
    {#if json.error}<Notice kind="bad">{json.error}</Notice>{/if}
  </Form>
</Dialog>

<style>
  .preview {
    height: 240px;
    margin-bottom: 12px;
  }
  .query :global(.field) {
    flex-basis: 280px;
  }

  .number {
    width: 84px;
  }

  .lists {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(320px, 100%), 1fr));
    gap: 12px;
  }
  details textarea {
    width: 100%;
    margin: 8px 0;
  }
</style>
