<!-- Menu for switching the tenant and the theme, and for signing in and out. -->
<script lang="ts">
  import CircleUser from '@lucide/svelte/icons/circle-user';
  import type { UsageReport } from '#api';
  import { get } from '../api/client';
  import { shortcuts } from '../pages';
  import { link } from '../router.svelte';
  import {
    forbiddenTenant,
    isGlobal,
    otherTenants,
    queriedTenants,
    selectOtherTenants,
    selectRegions,
    selectTenant,
    selectTheme,
    currentTenant,
    canViewCluster,
    session,
    type Theme,
  } from '../session.svelte';
  import { signOut } from '../sign-in.svelte';
  import { mayLeave } from '../unsaved';
  import Menu from './Menu.svelte';

  let { onsignin }: { onsignin: () => void } = $props();

  const THEMES: [Theme, string][] = [
    ['system', 'System'],
    ['light', 'Light'],
    ['dark', 'Dark'],
  ];
  let activeTenants = $state<string[]>([]);
  const readableTenants = $derived(session.caller?.scopes.read ?? []);
  const tenants = $derived(
    [...new Set([currentTenant(), ...readableTenants, ...activeTenants])].filter(Boolean).sort(),
  );

  /** Loads the recently active tenants, if the caller may read all tenants. */
  async function loadTenants(): Promise<void> {
    if (!canViewCluster() || forbiddenTenant()) return;
    try {
      const { data } = await get<UsageReport[]>('api/v1/status/usage');
      activeTenants = data.map(({ tenant }) => tenant);
    } catch {
      // Suggestions are optional: the input accepts any tenant name.
    }
  }
</script>

<Menu
  label="Tenant {queriedTenants()}{isGlobal() ? ', all regions' : ''}, {session.caller?.name ??
    'not signed in'}: tenant, account and theme"
  kind="plain account"
>
  {#snippet button()}
    <CircleUser size={18} /><span class="who">
      <b>{queriedTenants() || '–'}{isGlobal() ? ', all regions' : ''}</b><span>
        {session.caller?.name ?? 'not signed in'}
      </span>
    </span>
  {/snippet}
  {#snippet children(close)}
    <div class="stack panel" {@attach () => void loadTenants()}>
      <div class="shortcuts">
        {#each shortcuts() as { path, name } (path)}<a class="button" href={link(path)} onclick={close}>
            {name}
          </a>{/each}
      </div>
      <label class="field">
        Tenant
        <input
          list="tenants"
          value={currentTenant()}
          onchange={({ currentTarget: input }) =>
            mayLeave() ? selectTenant(input.value.trim()) : (input.value = currentTenant())}
        />
        <datalist id="tenants">
          {#each tenants as tenant (tenant)}<option value={tenant}></option>{/each}
        </datalist>
      </label>
      <label class="field">
        Also query
        <input
          placeholder="payments, ~team-*"
          value={otherTenants()}
          onchange={({ currentTarget: input }) =>
            mayLeave() ? selectOtherTenants(input.value) : (input.value = otherTenants())}
        />
      </label>
      {#if session.caller?.hasRegions}
        <label class="row">
          <input
            type="checkbox"
            checked={isGlobal()}
            onchange={({ currentTarget: input }) =>
              mayLeave() ? selectRegions(input.checked) : (input.checked = isGlobal())}
          /> Query all regions
        </label>
      {/if}
      <label class="field">
        Theme
        <select value={session.theme} onchange={(event) => selectTheme(event.currentTarget.value as Theme)}>
          {#each THEMES as [theme, name] (theme)}<option value={theme}>{name}</option>{/each}
        </select>
      </label>
      {#if !session.credential}<button onclick={onsignin}>Sign in with an API key</button>{/if}
      {#if session.credential || (session.caller?.name && session.caller.canSignIn)}
        <button onclick={signOut}>Sign out</button>
      {/if}
      <p class="quiet">Saturn {session.caller?.version}</p>
    </div>
  {/snippet}
</Menu>

<style>
  .panel {
    width: 220px;
    padding: 6px;
  }
  /* On large screens, the navigation has these links. */
  .shortcuts {
    display: none;
  }

  .who {
    display: flex;
    flex-direction: column;
    overflow: hidden;
    font-size: 12px;
    line-height: 1.25;
    text-align: left;
  }
  .who span {
    color: var(--quiet);
    font-weight: 400;
  }
  :global(.account) {
    justify-content: flex-start !important;
    width: 176px;
    min-height: 42px !important;
  }
  :global(nav .menu .panel.left) {
    top: auto;
    bottom: calc(100% + 5px);
  }
  @media (max-width: 820px) {
    .shortcuts {
      display: grid;
      grid-template-columns: 1fr 1fr;
      gap: 6px;
    }

    .who {
      display: none;
    }
    :global(.account) {
      width: 44px;
      justify-content: center !important;
    }
    :global(nav .menu .panel.left) {
      right: 0;
      left: auto;
    }
  }
</style>
