<!-- Tabs of a page. Each tab has its own URL. -->
<script lang="ts" module>
  import type { Component } from 'svelte';
  import { link, type QueryParameters, route } from '../router.svelte';

  export interface Tab {
    /** Path segment after the page name. Empty for the default tab. */
    path: string;
    name: string;
    content: Component;
  }
  export const currentTab = (tabs: Tab[]) =>
    tabs.find(({ path }) => path === (route.path[1] ?? '')) ?? tabs[0]!;
</script>

<script lang="ts">
  interface Props {
    page: string;
    label: string;
    tabs: Tab[];
    /** The URL parameters that the tabs share. */
    query?: QueryParameters;
  }
  let { page, label, tabs, query }: Props = $props();

  const current = $derived(currentTab(tabs));
</script>

<nav aria-label={label}>
  {#each tabs as { path, name } (path)}
    <a
      href={link(path ? `${page}/${path}` : page, query)}
      aria-current={path === current.path ? 'page' : undefined}
    >
      {name}
    </a>
  {/each}
</nav>
<current.content />

<style>
  nav {
    display: flex;
    flex-wrap: wrap;
    gap: 0 4px;
    border-bottom: 1px solid var(--line);
  }
  a {
    padding: 7px 12px;
    border-bottom: 2px solid transparent;
    color: var(--quiet);
    font-weight: 500;
    text-decoration: none;
    white-space: nowrap;
  }
  a[aria-current] {
    border-color: var(--accent);
    color: var(--text);
  }
</style>
