<!--
  Sign-in form for an API key, or a user name and password. It is a page for unauthenticated users, and a
  dialog for switching accounts.
-->
<script lang="ts">
  import { session } from '../session.svelte';
  import { access, signIn, singleSignOnUrl } from '../sign-in.svelte';
  import { hasChanges } from '../unsaved';
  import { FieldError } from './action.svelte';
  import Dialog from './Dialog.svelte';
  import Field from './Field.svelte';
  import Form from './Form.svelte';
  import Notice from './Notice.svelte';

  let { onclose }: { onclose?: () => void } = $props();

  let name = $state('');
  let secret = $state('');

  async function submit(): Promise<void> {
    // A password manager may fill in a name beside an API key.
    const isKey = !name || /^saturn_[0-9a-z]{8}_/i.test(secret.trim());
    if (isKey && /[^!-~]/.test(secret.trim()))
      throw new FieldError('password', 'This is not a whole API key. Copy it again, without spaces or "…".');

    // Encode as UTF-8 first, because `btoa` accepts only bytes and names may contain any character.
    const bytes = String.fromCharCode(...new TextEncoder().encode(`${name}:${secret}`));
    const credential = isKey ? `Bearer ${secret.trim()}` : `Basic ${btoa(bytes)}`;
    if (await signIn(credential)) return onclose?.();
    const text = isKey
      ? 'Invalid API key. It may have expired or been revoked.'
      : 'Invalid username or password.';
    throw new FieldError('password', text);
  }
</script>

{#snippet form()}
  <Form action="Sign in" onsubmit={submit} isChanged={false}>
    {#if access.hasEnded}<Notice kind="warn">Your session has ended. Sign in again to continue.</Notice>{/if}
    {#if session.caller?.canSignIn}
      <!-- Leaving the page would discard unsaved changes. -->
      <a class="button primary" href={singleSignOnUrl()} target={hasChanges() ? '_blank' : undefined}>
        Sign in with SSO
      </a>
    {/if}
    <Field
      label="Username (leave empty for an API key)"
      name="username"
      bind:value={name}
      autocomplete="username"
      autocapitalize="off"
    />
    <Field
      label="API key or password"
      name="password"
      type="password"
      bind:value={secret}
      required
      autocomplete="current-password"
    />
    <p class="quiet">
      Administrators create API keys with <code>saturnctl key create</code> or on the API keys page. Your credentials
      are kept until you sign out or close the browser.
    </p>
  </Form>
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
