<!-- Routing tab: shows which receivers an alert with the given labels would notify, and when. -->
<script lang="ts">
  import type { RoutePreview } from '#api';
  import { get, describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { route, updateQuery } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { parseLabels } from './matchers';
  import ReceiverTest from './ReceiverTest.svelte';

  const submitted = $derived(route.query.get('labels') ?? 'severity=critical');
  let input = $derived(submitted);
  /** The configuration may have changed, so each test asks again. */
  let tests = $state(0);
  const request = $derived.by(async () => {
    void tests;
    const labels = Object.entries(parseLabels(submitted)).map(([name, value]) => `${name}=${value}`);
    const { data } = await get<RoutePreview>('api/v1/alerts/route', {
      label: labels,
    });
    return { data, labels };
  });
</script>

<form
  class="row"
  onsubmit={(event) => {
    event.preventDefault();
    updateQuery({ labels: input || '{}' }, true);
    tests += 1;
  }}
>
  <label class="row">
    Alert labels <input bind:value={input} size="44" placeholder="severity=critical team=db" />
  </label>
  <button class="primary">Test routing</button>
</form>
{#await request}
  <Loading />
{:then { data, labels }}
  <section class="card stack result">
    <p>
      {#each new Set(data.receivers) as receiver (receiver)}<span class="tag accent">{receiver}</span>
      {/each}
    </p>
    <p class="quiet">
      Simulated notifications for two such alerts that fire one after the other and resolve after the first
      repeat:
    </p>
    <pre>{data.timeline.join('\n')}</pre>
    {#if hasScope('rules')}
      {#each new Set(data.receivers) as receiver (receiver)}<ReceiverTest {receiver} {labels} />{/each}
    {/if}
  </section>
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  pre {
    white-space: pre-wrap;
  }
  .result {
    padding: 14px;
  }
</style>
