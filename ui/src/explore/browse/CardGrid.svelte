<!-- One page of small graphs, for the entries of a listing. -->
<script lang="ts">
  import { describeError } from '../../api/client';
  import Loading from '../../components/Loading.svelte';
  import Notice from '../../components/Notice.svelte';
  import { route, updateQuery } from '../../router.svelte';
  import { LISTED_MAX, type Listing } from './listing';
  import MetricCard, { type Card } from './MetricCard.svelte';

  interface Props {
    listing: Promise<Listing>;
    /** What is listed, in the plural. */
    noun: string;
    cardOf: (name: string) => Card;
  }
  let { listing, noun, cardOf }: Props = $props();

  const PAGE_SIZE = 24;

  const turnTo = (page: number) => updateQuery({ page: page ? String(page + 1) : undefined }, true);
  const wantedPage = $derived(Math.max(0, (parseInt(route.query.get('page') ?? '') || 1) - 1));
</script>

{#await listing}
  <Loading />
{:then { names, isTruncated, warnings }}
  {const lastPage = $derived(Math.max(0, Math.ceil(names.length / PAGE_SIZE) - 1))}
  {const page = $derived(Math.min(wantedPage, lastPage))}
  {const shown = $derived(names.slice(page * PAGE_SIZE, (page + 1) * PAGE_SIZE))}
  {#each new Set(warnings) as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if isTruncated}
    <Notice>
      There are more than {LISTED_MAX}
      {noun}, and only these are listed. Add a filter to find others.
    </Notice>
  {/if}
  {#if names.length}
    <div class="row spread">
      <h2>{page * PAGE_SIZE + 1} to {page * PAGE_SIZE + shown.length} of {names.length} {noun}</h2>
      {#if lastPage > 0}
        <div class="row">
          <button class="small" disabled={page === 0} onclick={() => turnTo(page - 1)}>Previous</button>
          <button class="small" disabled={page === lastPage} onclick={() => turnTo(page + 1)}>Next</button>
        </div>
      {/if}
    </div>
    <div class="grid">
      {#each shown as name (name)}<MetricCard card={cardOf(name)} />{/each}
    </div>
  {:else}
    <Notice>No {noun} match in this time range.</Notice>
  {/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  .grid {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(300px, 100%), 1fr));
    gap: 10px;
  }
</style>
