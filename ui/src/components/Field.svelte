<!-- Text input of a `Form`, with its label and its error. -->
<script lang="ts">
  import type { HTMLInputAttributes } from 'svelte/elements';
  import { getFormAction } from './contexts';

  interface Props extends HTMLInputAttributes {
    label: string;
    /** Errors refer to the field by it. If there is an API parameter for the value, it has that name. */
    name: string;
    value: string | undefined;
    isLabelHidden?: boolean;
  }
  let { label, name, value = $bindable(), isLabelHidden = false, ...attributes }: Props = $props();

  const id = $props.id();
  const action = getFormAction();
  const error = $derived(action?.error?.field === name ? action.error.message : '');
</script>

<div class="field">
  <label for={id} class={{ hidden: isLabelHidden }}>{label}</label>
  <input
    {id}
    {name}
    autocomplete="off"
    bind:value
    aria-invalid={Boolean(error)}
    aria-describedby={error ? `${id}-error` : undefined}
    {...attributes}
  />
  {#if error}<p id="{id}-error" role="alert">{error.replace(/^invalid parameter "[^"]+": /, '')}</p>{/if}
</div>

<style>
  input[aria-invalid='true'] {
    border-color: var(--bad);
  }

  p {
    color: var(--bad);
    overflow-wrap: anywhere;
  }
</style>
