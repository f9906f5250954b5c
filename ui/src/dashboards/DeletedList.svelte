<!-- Lists the deleted dashboards, each with a link to its version history. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { localTime } from '../time.svelte';
  import { listDeletedDashboards } from './model/api';

  let isOpen = $state(false);
</script>

<details bind:open={isOpen}>
  <summary class="quiet">Deleted dashboards</summary>
  {#if isOpen}
    {#await listDeletedDashboards()}
      <Loading />
    {:then dashboards}
      <ul>
        {#each dashboards as { uid, title, time = '', by } (uid)}
          <li>
            <a href={link(`dashboards/${encodeURIComponent(uid)}`)}>{title || uid}</a>
            <span class="quiet">deleted {localTime(Date.parse(time) / 1000)} by {by}</span>
          </li>
        {:else}<li class="quiet">No dashboard has been deleted.</li>{/each}
      </ul>
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  {/if}
</details>

<style>
  ul {
    margin: 8px 0;
    padding: 0;
    list-style: none;
    overflow-wrap: anywhere;
  }
  li {
    padding: 4px 0;
  }
</style>
