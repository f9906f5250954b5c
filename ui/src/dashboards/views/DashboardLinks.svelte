<!-- Links to the dashboards that have all of some tags, for the dashboard list panel and for link menus. -->
<script lang="ts">
  import type { DashboardSummary } from '#api';
  import { describeError } from '../../api/client';
  import { matchesFilter } from '../../components/filter';
  import Loading from '../../components/Loading.svelte';
  import { route, withTenant } from '../../router.svelte';
  import { listDashboards } from '../model/api';
  import { asList, asNumber, type Json } from '../model/grafana';
  import { parametersOf } from '../model/links';
  import type { VariableValues } from '../model/variables';

  /** `options` are those of the panel or of the link. */
  let { options, values }: { options: Json; values: VariableValues } = $props();

  const request = listDashboards();
  const isListed = ({ uid, title, tags }: DashboardSummary) =>
    uid !== route.path[1] &&
    matchesFilter(title, String(options.query ?? '')) &&
    asList(options.tags as string[]).every((tag) => tags.includes(tag));
</script>

<div class="links">
  {#await request}
    <Loading />
  {:then all}
    {#each all.filter(isListed).slice(0, asNumber(options.maxItems)) as { uid, title } (uid)}
      <a
        href={withTenant(`#/dashboards/${encodeURIComponent(uid)}?${parametersOf(options, values)}`)}
        target={options.targetBlank ? '_blank' : undefined}
      >
        {title}
      </a>
    {:else}<span class="quiet">No other dashboard matches.</span>{/each}
  {:catch error}{describeError(error)}{/await}
</div>

<style>
  .links {
    display: flex;
    flex-direction: column;
    max-height: min(100%, 60vh);
    overflow: auto;
  }

  a,
  span {
    padding: 4px 8px;
    white-space: nowrap;
  }
</style>
