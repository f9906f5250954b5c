<!-- The input of one query, with its history. -->
<script lang="ts">
  import History from '@lucide/svelte/icons/history';
  import Play from '@lucide/svelte/icons/play';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import Menu from '../components/Menu.svelte';
  import QueryField from './QueryField.svelte';
  import type { Query } from './result';
  import { queryHistory } from './share';

  let { label, text, onrun, onremove }: Query & { onrun: (text: string) => void; onremove?: () => void } =
    $props();

  /** Only another query replaces what is typed, not each update of the parent. */
  const applied = $derived(text);
  let typed = $derived(applied);
  const run = () => onrun(typed.trim());

  /** Runs the typed query before any control acts on it. Those within a result belong to that result. */
  function runBeforeAction({ target }: Event): void {
    const control = target instanceof Element && target.closest('button, a[href], .step');
    if (control && !control.closest('.graph, table, dialog') && typed.trim() !== applied) run();
  }
</script>

<svelte:document onclickcapture={runBeforeAction} onchangecapture={runBeforeAction} />

<div class="row query">
  {#if label}<b class="label">{label}</b>{/if}
  <QueryField
    text={typed}
    label="PromQL query{label && ` ${label}`}"
    onchange={(next) => (typed = next)}
    onrun={run}
  />
  <div class="row">
    <button class="primary" onclick={run}><Play size={15} /> Run</button>
    <Menu label="Query history" side="right" kind="icon">
      {#snippet button()}<History size={16} />{/snippet}
      {#snippet children(close)}
        <div class="history">
          {#each queryHistory() as pastQuery (pastQuery)}
            <button class="item mono" onclick={() => ((typed = pastQuery), run(), close())}>
              {pastQuery}
            </button>
          {:else}<p class="quiet">No queries yet.</p>{/each}
        </div>
      {/snippet}
    </Menu>
    {#if onremove}
      <button class="icon" aria-label="Remove query" onclick={onremove}><Trash2 size={16} /></button>
    {/if}
  </div>
</div>

<style>
  .query {
    align-items: flex-start;
    justify-content: flex-end;
  }
  .query > :global(.field) {
    flex-basis: 260px;
  }
  .label {
    line-height: 38px;
  }
  .query button,
  .query :global(.menu button) {
    min-height: 38px;
  }
  .history {
    width: min(560px, 80vw);
    max-height: 50vh;
    overflow: auto;
  }
  .history .item {
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
