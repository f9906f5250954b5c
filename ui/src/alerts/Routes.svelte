<!-- Who is told of an alert, and when, before there is one. -->
<script lang="ts">
  import { get, reason } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import { pairsIn } from './labels';

  let typed = $state('severity=critical');
  let asked = $state('severity=critical');
  const found = $derived.by(() => {
    const label = Object.entries(pairsIn(asked)).map(([name, value]) => `${name}=${value}`);
    return get<{ receivers: string[]; timeline: string[] }>('api/v1/alerts/route', { label });
  });
</script>

<form
  class="row"
  onsubmit={(event) => {
    event.preventDefault();
    asked = typed;
  }}
>
  <label class="row">
    An alert with the labels <input bind:value={typed} size="44" placeholder="severity=critical team=db" />
  </label>
  <button class="primary">Who is told?</button>
</form>
{#await found}
  <p class="quiet">…</p>
{:then { data }}
  <section class="card stack answer">
    <p>
      {#each data.receivers as receiver (receiver)}<span class="tag accent">{receiver}</span>
      {/each}
    </p>
    <p class="quiet">If two such alerts fire, one after the other, and end four hours later:</p>
    <pre>{data.timeline.join('\n')}</pre>
  </section>
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
{/await}

<style>
  pre {
    white-space: pre-wrap;
  }
  .answer {
    padding: 14px;
  }
</style>
