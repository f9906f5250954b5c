<!-- Lists the tenant's dashboards and the built-in ones. -->
<script lang="ts">
  import Import from '@lucide/svelte/icons/import';
  import Plus from '@lucide/svelte/icons/plus';
  import type { DashboardSummary } from '#api';
  import { randomId } from '../api/random-id';
  import { describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import { matchesFilter } from '../components/filter';
  import Notice from '../components/Notice.svelte';
  import { navigate, link, route } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { ago } from '../time.svelte';
  import DeletedList from './DeletedList.svelte';
  import { fetchDashboardGroups } from './model/api';

  let filter = $state(route.query.get('filter') ?? '');
  const request = fetchDashboardGroups();

  const isShown = ({ title, tags, folder = '' }: DashboardSummary) =>
    matchesFilter(`${title} ${folder} ${tags.join(' ')}`, filter);
  const foldersOf = (all: DashboardSummary[]) =>
    [...new Set(all.map(({ folder = '' }) => folder))].sort((a, b) => a.localeCompare(b));

  const create = () => navigate(`dashboards/${randomId()}`, { edit: 'new' });
</script>

{#snippet entries(title: string, all: DashboardSummary[])}
  {const shown = $derived(all.filter(isShown))}
  {#if shown.length}
    <section aria-label={title}>
      <h2>{title}</h2>
      <ul>
        {#each shown as { uid, title, tags, time, by } (uid)}
          <li class="card">
            <a href={link(`dashboards/${encodeURIComponent(uid)}`)}>{title}</a>
            <div class="row">
              {#each new Set(tags) as tag (tag)}<span class="tag">{tag}</span>{/each}
              {#if time}<span class="quiet">{ago(time)} ago by {by}</span>{/if}
            </div>
          </li>
        {/each}
      </ul>
    </section>
  {/if}
{/snippet}

<div class="stack">
  <div class="row spread">
    <h1>Dashboards</h1>
    {#if hasScope('rules')}
      <div class="row">
        <a class="button" href={link('dashboards/import')}><Import size={16} /> Import from Grafana</a>
        <button class="primary" onclick={create}><Plus size={16} /> New</button>
      </div>
    {/if}
  </div>
  <input
    bind:value={filter}
    placeholder="Filter by title, folder or tag"
    aria-label="Filter the dashboards"
  />
  {#await request}
    <Loading />
  {:then { own, ready, others }}
    {#each foldersOf(own) as name (name)}{@render entries(
        name || 'Your dashboards',
        own.filter(({ folder = '' }) => folder === name),
      )}{/each}
    {@render entries('Built-in dashboards', ready)}
    {#if others.length}
      <details>
        <summary class="quiet">{others.length} more built-in dashboards have no data in this tenant</summary>
        {@render entries('Built-in dashboards without data', others)}
      </details>
    {/if}
    <DeletedList />
  {:catch error}
    <Notice kind="bad">{describeError(error)}</Notice>
  {/await}
</div>

<style>
  ul {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(280px, 100%), 1fr));
    gap: 10px;
    margin: 8px 0 6px;
    padding: 0;
    list-style: none;
  }
  li {
    display: flex;
    flex-direction: column;
    gap: 6px;
    padding: 12px 14px;
  }
  li a {
    color: var(--text);
    font-weight: 600;
    text-decoration: none;
  }
  li a:hover {
    color: var(--accent);
  }
</style>
