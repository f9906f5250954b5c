<script lang="ts">
  import Import from '@lucide/svelte/icons/import';
  import Plus from '@lucide/svelte/icons/plus';
  import { get, reason } from '../api/client';
  import { holds } from '../components/filter';
  import Notice from '../components/Notice.svelte';
  import { go, link, place } from '../router.svelte';
  import { may } from '../session.svelte';
  import { ago } from '../time.svelte';
  import { type Entry, list, save } from './model/api';

  let mistake = $state('');
  let filter = $state(place.query.get('filter') ?? '');
  const found = list().then(withData);

  /** What comes with Saturn is offered when there is something to show. */
  async function withData(entries: Entry[]): Promise<{ own: Entry[]; ready: Entry[]; others: Entry[] }> {
    const own = entries.filter(({ version }) => version > 0);
    const shipped = entries.filter(({ version }) => version === 0);
    const hasData = await Promise.all(
      shipped.map(
        async ({ needs }) =>
          (await get<unknown[]>('api/v1/series', { 'match[]': needs, limit: 1 })).data.length > 0,
      ),
    );
    return {
      own,
      ready: shipped.filter((_, index) => hasData[index]),
      others: shipped.filter((_, index) => !hasData[index]),
    };
  }

  const isShown = ({ title, tags }: Entry) => holds(`${title} ${tags.join(' ')}`, filter);

  async function make(): Promise<void> {
    try {
      const { uid } = await save({
        title: 'New dashboard',
        tags: [],
        panels: [],
        time: { from: 'now-1h', to: 'now' },
        schemaVersion: 39,
      });
      go(`dashboards/${uid}`, { edit: 'yes' });
    } catch (error) {
      mistake = reason(error);
    }
  }
</script>

{#snippet entries(title: string, all: Entry[])}
  {const shown = $derived(all.filter(isShown))}
  {#if shown.length}
    <section aria-label={title}>
      <h2>{title}</h2>
      <ul>
        {#each shown as { uid, title, tags, time, by } (uid)}
          <li class="card">
            <a href={link(`dashboards/${encodeURIComponent(uid)}`)}>{title}</a>
            <div class="row">
              {#each tags as tag (tag)}<span class="tag">{tag}</span>{/each}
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
    {#if may('rules')}
      <div class="row">
        <a class="button" href={link('dashboards/import')}><Import size={16} /> Import from Grafana</a>
        <button class="primary" onclick={make}><Plus size={16} /> New</button>
      </div>
    {/if}
  </div>
  {#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
  <input bind:value={filter} placeholder="Filter by title or tag" aria-label="Filter the dashboards" />
  {#await found}
    <p class="quiet">…</p>
  {:then { own, ready, others }}
    {@render entries('Yours', own)}
    {@render entries('Ready for your metrics', ready)}
    {#if others.length}
      <details>
        <summary class="quiet">{others.length} more, for metrics that this tenant does not have</summary>
        {@render entries('For other metrics', others)}
      </details>
    {/if}
  {:catch error}
    <Notice kind="bad">{reason(error)}</Notice>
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
