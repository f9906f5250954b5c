<!--
  Sign-in form for an API key, or a user name and password. It is a page for unauthenticated users, and a
  dialog for switching accounts.
-->
<script lang="ts">
  import { describeError } from '../api/client';
  import { session, signIn } from '../session.svelte';
  import Dialog from './Dialog.svelte';
  import Notice from './Notice.svelte';

  let { onclose }: { onclose?: () => void } = $props();

  let name = $state('');
  let secret = $state('');
  let errorMessage = $state('');

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    // Encode as UTF-8 first, because `btoa` accepts only bytes and names may contain any character.
    const bytes = String.fromCharCode(...new TextEncoder().encode(`${name}:${secret}`));
    const credential = name ? `Basic ${btoa(bytes)}` : `Bearer ${secret.trim()}`;
    try {
      if (await signIn(credential)) onclose?.();
      else
        errorMessage = name
          ? 'Invalid username or password.'
          : 'Invalid API key. It may have expired or been revoked.';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

{#snippet form()}
  <form class="stack" onsubmit={submit}>
    {#if session.caller?.canSignIn}<a class="button primary" href="-/sign-in"> Sign in with SSO </a>{/if}
    <label class="field">
      API key or password
      <input type="password" bind:value={secret} required autocomplete="current-password" />
    </label>
    <label class="field">
      Username (leave empty for an API key)
      <input bind:value={name} autocomplete="username" />
    </label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <button class="primary">Sign in</button>
    <p class="quiet">
      Administrators create API keys with <code>saturnctl key create</code> or on the API keys page. Your credentials
      are kept until you close this tab.
    </p>
  </form>
{/snippet}

{#if onclose}
  <Dialog title="Sign in" {onclose}>{@render form()}</Dialog>
{:else}
  <div class="card page stack">
    <h1>Sign in</h1>
    {@render form()}
  </div>
{/if}

<style>
  .page {
    width: min(420px, 100%);
    margin: 10vh auto 0;
    padding: 22px;
  }
</style>
