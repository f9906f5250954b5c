<!-- Dialog with the labels of an exemplar, series or alert, and its links to traces and logs. -->
<script lang="ts">
  import ExternalLink from '@lucide/svelte/icons/external-link';
  import type { Links } from '#api';
  import { describeError, get } from '../api/client';
  import type { Labels } from '../charts/series';
  import Dialog from '../components/Dialog.svelte';
  import LabelTags from '../components/LabelTags.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import type { TimeRange } from '../time.svelte';

  interface Props {
    title: string;
    labels: Labels;
    range: TimeRange;
    onclose: () => void;
  }
  let { title, labels, range, onclose }: Props = $props();

  const request = $derived(
    get<Links>('api/v1/links', {
      label: Object.entries(labels).map(([name, value]) => `${name}=${value}`),
      ...range,
    }),
  );
</script>

<Dialog {title} {onclose}>
  <div class="stack">
    <LabelTags {labels} />
    {#await request}
      <Loading />
    {:then { data }}
      <div class="row">
        {#each data.links as { name, url }, index (index)}
          <a class="button" href={url} target="_blank" rel="noreferrer">{name} <ExternalLink size={14} /></a>
        {:else}
          <Notice>No <a href={link('services/links')}>link template</a> applies to these labels.</Notice>
        {/each}
      </div>
    {:catch error}
      <Notice kind="bad">{describeError(error)}</Notice>
    {/await}
  </div>
</Dialog>
