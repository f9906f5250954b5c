<!-- The writes of one sender that were rejected for one reason, with examples and the remedy. -->
<script lang="ts">
  import type { RejectionReport } from '#api';
  import { link } from '../router.svelte';
  import { session } from '../session.svelte';
  import { localTime, timeAgo } from '../time.svelte';
  import { formatCount } from './format';
  import { isRetried, remedyTab } from './rejections';

  let { rejection, showsTenant }: { rejection: RejectionReport; showsTenant: boolean } = $props();

  const { tenant, sender, keyName, address, reason, remedy, requests, samples, firstMs, lastMs, examples } =
    $derived(rejection);
  const tab = $derived(session.caller?.operates ? remedyTab(rejection) : undefined);
</script>

<article class="card stack">
  <div class="row spread">
    <h2 class="row">
      <span class={['tag', 'mono', isRetried(rejection) ? 'warn' : 'bad']}>{reason}</span>
      {samples
        ? `${formatCount(samples, 'sample')} in ${formatCount(requests, 'request')}`
        : formatCount(requests, 'whole request')}
    </h2>
    <span class="quiet">First at {localTime(firstMs / 1000)}, most recently {timeAgo(lastMs / 1000)}</span>
  </div>
  <dl>
    {#if showsTenant}
      <dt>Tenant</dt>
      <dd>
        {#if tenant}<a href={link('tenants/rejections', { tenant })}>{tenant}</a>{:else}unknown{/if}
      </dd>
    {/if}
    <dt>Sender</dt>
    <dd>
      {#if keyName}<b>{keyName}</b>{', '}{/if}{sender}{address && `, last from ${address}`}
    </dd>
    <dt>Remedy</dt>
    <dd>
      {#each remedy.split('`') as part, index (index)}{#if index % 2}<code>
            {part}
          </code>{:else}{part}{/if}{/each}
      {#if tab}<a href={link(tab.path, { tenant: tenant ?? undefined, setting: tab.setting })}>
          Open {tab.name}
        </a>{/if}
    </dd>
    {#if examples.length}
      <dt>Examples</dt>
      <dd class="stack examples">
        {#each examples as { series, error }, index (index)}
          <div>
            {#if series}<div class="mono">{series}</div>{/if}
            {#if error !== examples[index + 1]?.error}<div class="quiet">{error}</div>{/if}
          </div>
        {/each}
      </dd>
    {/if}
  </dl>
</article>

<style>
  article {
    padding: 12px;
  }
  dl {
    display: grid;
    grid-template-columns: auto minmax(0, 1fr);
    gap: 6px 16px;
    margin: 0;
  }
  dt {
    color: var(--quiet);
  }
  dd {
    margin: 0;
    overflow-wrap: anywhere;
  }
  .examples {
    gap: 2px;
  }
  @media (max-width: 640px) {
    dl {
      grid-template-columns: minmax(0, 1fr);
      gap: 0;
    }
    dd {
      margin-bottom: 6px;
    }
  }
</style>
