<!-- Ends the sessions of a user who signs in with single sign-on. -->
<script lang="ts">
  import { describeError, post } from '../api/client';
  import Notice from '../components/Notice.svelte';

  let user = $state('');
  let revoked = $state('');
  let errorMessage = $state('');

  async function revoke(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    revoked = '';
    errorMessage = '';
    try {
      await post('api/v1/admin/sessions/revocations', { user });
      revoked = user;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

<h2>Sessions</h2>
<form class="stack" onsubmit={revoke}>
  <label class="field">
    User to sign out
    <input bind:value={user} required placeholder="Email address or subject" autocapitalize="off" />
  </label>
  <div><button>End sessions</button></div>
  {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
  <p class="quiet" role="status">
    {#if revoked}The sessions of {revoked} have ended.{/if}
    Users can sign in again unless you remove them at the provider.
  </p>
</form>
