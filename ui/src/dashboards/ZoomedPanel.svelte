<!-- One panel of a dashboard at full size. -->
<script lang="ts">
  import ArrowLeft from '@lucide/svelte/icons/arrow-left';
  import type { Annotation } from '../charts/overlays';
  import Notice from '../components/Notice.svelte';
  import { route, updateQuery } from '../router.svelte';
  import type { PanelJson } from './model/grafana';
  import type { VariableValues } from './model/variables';
  import { findPanel, unzoomParameters, zoomedValues } from './model/zoom';
  import Panel from './Panel.svelte';

  interface Props {
    id: string;
    panels: PanelJson[];
    values: VariableValues;
    annotations: Annotation[];
  }
  let { id, panels, values, annotations }: Props = $props();

  const panel = $derived(findPanel(panels, id));
  const copyValues = $derived(zoomedValues(values, route.query));
  const close = () => updateQuery(unzoomParameters(route.query), true);
</script>

<svelte:window
  onkeydown={({ key }) => key === 'Escape' && !document.querySelector('dialog[open]') && close()}
/>

<div>
  <button onclick={close} {@attach (button) => button.focus()}>
    <ArrowLeft size={15} /> Back to dashboard
  </button>
</div>
{#if panel}
  <div class="zoomed">
    {#key id}<Panel {panel} values={copyValues} {annotations} />{/key}
  </div>
{:else}<Notice kind="warn">This dashboard has no panel with the id {id}.</Notice>{/if}

<style>
  .zoomed {
    height: max(320px, 100dvh - 230px);
  }
</style>
