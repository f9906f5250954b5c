<!-- Ends the sessions of a user who signs in with single sign-on. -->
<script lang="ts">
  import { post } from '../api/client';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';

  let user = $state('');
  let revoked = $state('');

  async function revoke(): Promise<void> {
    const name = user.trim();
    revoked = '';
    await post('api/v1/admin/sessions/revocations', { user: name });
    revoked = name;
  }
</script>

<h2>Sessions</h2>
<Form action="End sessions" onsubmit={revoke} isChanged={false}>
  <Field
    label="User to sign out"
    name="user"
    bind:value={user}
    required
    placeholder="Email address or subject"
    autocapitalize="off"
  />
  <p class="quiet" role="status">
    {#if revoked}The sessions of {revoked} have ended.{/if}
    Users can sign in again unless you remove them at the provider.
  </p>
</Form>
