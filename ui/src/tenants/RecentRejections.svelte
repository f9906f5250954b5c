<!-- Warns if writes of the current tenant were rejected in the last hour. -->
<script lang="ts">
  import type { RejectionsReport } from '#api';
  import { get } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { isRetried } from './rejections';

  async function fetchReasons(): Promise<string[]> {
    const { data } = await get<RejectionsReport>('api/v1/rejections', { start: Date.now() / 1000 - 3600 });
    return [...new Set(data.rejections.filter((one) => !isRetried(one)).map(({ reason }) => reason))];
  }
</script>

<!-- The Rejections tab shows why the request fails. -->
{#await fetchReasons().catch(() => []) then reasons}
  {#if reasons.length}
    <Notice kind="warn">
      Writes were rejected in the last hour: {reasons.join(', ')}.
      <a href={link('tenants/rejections')}>Where are my samples?</a>
    </Notice>
  {/if}
{/await}
