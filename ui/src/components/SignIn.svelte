<!--
  Sign-in form for an API key, or a user name and password. It is a page for unauthenticated users, and a
  dialog for switching accounts.
-->
<script lang="ts">
  import { describeError } from '../api/client';
  import { session } from '../session.svelte';
  import { access, signIn, singleSignOnUrl } from '../sign-in.svelte';
  import { hasChanges } from '../unsaved';
  import Dialog from './Dialog.svelte';
  import Notice from './Notice.svelte';

  let { onclose }: { onclose?: () => void } = $props();

  let name = $state('');
  let secret = $state('');
  let errorMessage = $state('');

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    // A password manager may fill in a name beside an API key.
    const isKey = !name || /^saturn_[0-9a-z]{8}_/i.test(secret.trim());
    // Encode as UTF-8 first, because `btoa` accepts only bytes and names may contain any character.
    const bytes = String.fromCharCode(...new TextEncoder().encode(`${name}:${secret}`));
    const credential = isKey ? `Bearer ${secret.trim()}` : `Basic ${btoa(bytes)}`;
    try {
      if (await signIn(credential)) onclose?.();
      else if (isKey) errorMessage = 'Invalid API key. It may have expired or been revoked.';
      else errorMessage = 'Invalid username or password.';
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

{#snippet form()}
  <form class="stack" onsubmit={submit}>
    {#if access.hasEnded}<Notice kind="warn">Your session has ended. Sign in again to continue.</Notice>{/if}
    {#if session.caller?.canSignIn}
      <!-- Leaving the page would discard unsaved changes. -->
      <a class="button primary" href={singleSignOnUrl()} target={hasChanges() ? '_blank' : undefined}>
        Sign in with SSO
      </a>
    {/if}
    <label class="field">
      Username (leave empty for an API key)
      <input bind:value={name} autocomplete="username" autocapitalize="off" />
    </label>
    <label class="field">
      API key or password
      <input type="password" bind:value={secret} required autocomplete="current-password" />
    </label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <button class="primary">Sign in</button>
    <p class="quiet">
      Administrators create API keys with <code>saturnctl key create</code> or on the API keys page. Your credentials
      are kept until you sign out or close the browser.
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
