<!-- Dialog that edits a row, which groups the panels below it. -->
<script lang="ts">
  import Dialog from '../../components/Dialog.svelte';
  import Field from '../../components/Field.svelte';
  import Form from '../../components/Form.svelte';
  import type { PanelJson } from '../model/grafana';
  import type { VariableValues } from '../model/variables';
  import RepeatSelect from './RepeatSelect.svelte';

  interface Props {
    panel: PanelJson;
    values: VariableValues;
    onsave: (panel: PanelJson) => void;
    onclose: () => void;
  }

  let { panel, values, onsave, onclose }: Props = $props();

  // svelte-ignore state_referenced_locally (the dialog keeps the row that it was opened with)
  let draft = $state({ title: panel.title ?? '', collapsed: Boolean(panel.collapsed), repeat: panel.repeat });
</script>

<Dialog title={panel.id === undefined ? 'New row' : 'Edit row'} {onclose}>
  <Form action="Done" onsubmit={() => onsave({ ...panel, ...draft })}>
    <Field label="Title" name="title" bind:value={draft.title} required pattern=".*\S.*" />
    <label class="row">
      <input type="checkbox" bind:checked={draft.collapsed} /> Collapsed when the dashboard opens
    </label>
    <RepeatSelect {values} repeat={draft.repeat} onchange={(name) => (draft.repeat = name)} />
  </Form>
</Dialog>
