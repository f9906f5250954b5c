<!-- Replaces the page if the URL names a tenant to which the user has no access. -->
<script lang="ts">
  import { link } from '../router.svelte';
  import { session } from '../session.svelte';
  import Notice from './Notice.svelte';

  let { tenant, onsignin }: { tenant: string; onsignin: () => void } = $props();

  const TENANTS_MAX = 20;
  const granted = $derived(
    Object.values(session.caller?.scopes ?? {}).flatMap(
      (names) => names ?? session.caller?.defaultTenant ?? [],
    ),
  );
  const tenants = $derived([...new Set(granted)].slice(0, TENANTS_MAX));
</script>

<div class="stack">
  <h1>No access to this tenant</h1>
  <Notice kind="bad">
    This link is for the tenant <b>{tenant}</b>, which {session.caller?.name} cannot read.
  </Notice>
  <p>Ask an administrator for access, or use another account.</p>
  <div class="row">
    <button class="primary" onclick={onsignin}>Use another account</button>
    {#each tenants as name (name)}<a class="button" href={link('', { tenant: name })}>Go to {name}</a>{/each}
  </div>
</div>
