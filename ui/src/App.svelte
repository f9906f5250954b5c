<!-- Application shell: navigation, keyboard shortcuts, sign-in and the current page. -->
<script lang="ts">
  import Search from '@lucide/svelte/icons/search';
  import { describeError } from './api/client';
  import { guardSecondClick } from './double-click';
  import icon from './icon.svg';
  import { pageAt, PAGES, shortcuts } from './pages';
  import Loading from './components/Loading.svelte';
  import CommandPalette from './components/CommandPalette.svelte';
  import NoAccess from './components/NoAccess.svelte';
  import Notice from './components/Notice.svelte';
  import SessionMenu from './components/SessionMenu.svelte';
  import Shortcuts from './components/Shortcuts.svelte';
  import SignIn from './components/SignIn.svelte';
  import { navigate, link, route } from './router.svelte';
  import { forbiddenTenant, isGlobal, queriedTenants, session } from './session.svelte';
  import { access, loadCaller } from './sign-in.svelte';

  const page = $derived(pageAt(route.page));
  const scope = $derived(`${queriedTenants()}${isGlobal() ? ', all regions' : ''}`);
  const forbidden = $derived(forbiddenTenant());
  const pageModule = $derived(page.load());
  let openDialog = $state<'palette' | 'shortcuts' | 'sign-in'>();
  let afterG = false;

  const callerLoaded = loadCaller();

  $effect(() => {
    const parts = [page.path && page.name, session.caller?.name && scope, 'Saturn'];
    document.title = parts.filter(Boolean).join(' – ');
  });

  function isTyping(target: EventTarget | null): boolean {
    return (
      target instanceof HTMLElement &&
      (target.isContentEditable ||
        /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName) ||
        target.shadowRoot !== null)
    );
  }

  function handleKeydown(event: KeyboardEvent): void {
    if (event.key.toLowerCase() === 'k' && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      openDialog = 'palette';
      return;
    }
    if (isTyping(event.target) || event.ctrlKey || event.metaKey || event.altKey || openDialog) return;
    const target = afterG && PAGES.find(({ key }) => key === event.key);
    afterG = event.key === 'g';
    if (target) navigate(target.path);
    else if (event.key === '?') openDialog = 'shortcuts';
    else if (event.key === '/') {
      event.preventDefault();
      openDialog = 'palette';
    }
  }
</script>

<svelte:window onkeydown={handleKeydown} onclickcapture={guardSecondClick} />

<div class="frame">
  <nav aria-label="Main navigation">
    <a
      class="skip"
      href={location.hash}
      onclick={(event) => (event.preventDefault(), document.querySelector('main')?.focus())}
    >
      Skip to content
    </a>
    <a class="brand" href={link('')}><img src={icon} alt="" width="26" height="26" /> <span>Saturn</span></a>
    {#each PAGES as { path, name, icon: Icon } (path)}
      <a class="page" href={link(path)} aria-current={path === page.path ? 'page' : undefined}>
        <Icon size={18} /><span>{name}</span>
      </a>
    {/each}
    {#each shortcuts() as { path, name } (path)}
      <a
        class="page shortcut"
        href={link(path)}
        aria-current={route.path.join('/') === path ? 'true' : undefined}
      >
        {name}
      </a>
    {/each}
    <div class="rest">
      <button class="plain search" onclick={() => (openDialog = 'palette')}>
        <Search size={16} /><span>Search</span><kbd>Ctrl K</kbd>
      </button>
      <SessionMenu onsignin={() => (openDialog = 'sign-in')} />
    </div>
  </nav>
  <main tabindex="-1">
    {#await callerLoaded}
      <Loading />
    {:then}
      {#if !session.caller?.name}
        <SignIn />
      {:else if forbidden}
        <NoAccess tenant={forbidden} onsignin={() => (openDialog = 'sign-in')} />
      {:else}
        <p class="tenant quiet">Tenant <b>{scope}</b></p>
        <!-- Keyed, so that the outgoing page is destroyed before it sees the route of the next page. -->
        {#key page.path}
          {#await pageModule}
            <Loading />
          {:then { default: Content }}
            {#key `${scope} ${access.generation}`}<Content />{/key}
          {:catch error}
            <Notice kind="bad">
              Failed to load this page: {describeError(error)}. Saturn may have been upgraded. Reload the
              page.
            </Notice>
          {/await}
        {/key}
      {/if}
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  </main>
</div>
{#if openDialog === 'palette'}<CommandPalette onclose={() => (openDialog = undefined)} />{/if}
{#if openDialog === 'shortcuts'}<Shortcuts onclose={() => (openDialog = undefined)} />{/if}
{#if openDialog === 'sign-in' || (access.hasEnded && session.caller?.name)}
  <SignIn onclose={() => ((openDialog = undefined), (access.hasEnded = false))} />
{/if}

<style>
  .skip {
    position: fixed;
    top: 0;
    left: 8px;
    z-index: 50;
    padding: 8px 14px;
    border-radius: 0 0 8px 8px;
    background: var(--accent);
    color: var(--on-accent);
    transform: translateY(-110%);
  }
  .skip:focus {
    transform: none;
  }
  .frame {
    display: grid;
    grid-template-columns: 196px minmax(0, 1fr);
    min-height: 100dvh;
  }
  nav {
    position: sticky;
    top: 0;
    display: flex;
    flex-direction: column;
    gap: 2px;
    height: 100dvh;
    padding: 14px 10px;
    border-right: 1px solid var(--line);
    background: var(--surface);
  }
  .brand {
    display: flex;
    align-items: center;
    gap: 9px;
    margin: 0 6px 14px;
    color: var(--text);
    font-size: 17px;
    font-weight: 700;
    letter-spacing: -0.02em;
    text-decoration: none;
  }
  .page {
    display: flex;
    align-items: center;
    gap: 10px;
    padding: 8px 10px;
    border-radius: 8px;
    color: var(--quiet);
    font-weight: 500;
    text-decoration: none;
  }
  .page:hover {
    background: var(--hover);
    color: var(--text);
  }
  .page[aria-current] {
    background: var(--accent-ground);
    color: var(--accent);
  }
  .shortcut {
    padding: 4px 10px 4px 38px;
    font-size: 13px;
  }

  .shortcut[aria-current] {
    background: none;
  }

  .rest {
    display: flex;
    flex-direction: column;
    gap: 4px;
    margin-top: auto;
  }
  .search {
    justify-content: flex-start;
    color: var(--quiet);
  }
  kbd {
    margin-left: auto;
    padding: 0 5px;
    border: 1px solid var(--line);
    border-radius: 4px;
    font: 11px var(--mono);
  }
  main {
    min-width: 0;
    padding: 18px 22px 40px;
    outline: none;
  }
  /* On large screens, the navigation names the tenant. */
  .tenant {
    display: none;
  }
  @media print {
    .frame {
      display: block;
      min-height: 0;
    }
    main {
      padding: 0;
    }
  }
  @media screen and (max-width: 820px) {
    .tenant {
      display: block;
      margin-bottom: 8px;
      font-size: 12.5px;
      overflow-wrap: anywhere;
    }
    .tenant b {
      color: var(--text);
    }
    .frame {
      grid-template-columns: minmax(0, 1fr);
      padding-bottom: 58px;
    }
    nav {
      position: fixed;
      z-index: 30;
      top: auto;
      right: 0;
      bottom: 0;
      left: 0;
      flex-direction: row;
      justify-content: space-around;
      height: 58px;
      padding: 4px;
      border: 0;
      border-top: 1px solid var(--line);
    }
    .brand,
    .shortcut,
    .search {
      display: none;
    }
    .page {
      flex: 1;
      flex-direction: column;
      gap: 2px;
      padding: 5px 0;
      font-size: 10.5px;
    }
    .rest {
      margin: 0;
    }
    main {
      padding: 12px 12px 24px;
    }
  }
</style>
