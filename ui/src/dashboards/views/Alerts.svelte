<!-- Alert list panel. -->
<script lang="ts">
  import { fetchActiveAlerts } from '../../alerts/alerts';
  import FailingDeliveries from '../../alerts/FailingDeliveries.svelte';
  import { alertLink } from '../../alerts/link';
  import { describeError } from '../../api/client';
  import LabelTags from '../../components/LabelTags.svelte';
  import { time } from '../../time.svelte';

  const request = $derived.by(() => {
    void time.range;
    return fetchActiveAlerts();
  });
</script>

<div class="alerts">
  <FailingDeliveries />
  {#await request then { data }}
    <ul>
      {#each data.alerts as { labels, annotations, state }, index (index)}
        <li>
          <span class="tag {state === 'firing' ? 'bad' : 'warn'}">{state}</span>
          <a href={alertLink(labels)}>{labels.alertname}</a>
          {annotations.summary ?? ''}
          <LabelTags {labels} without={['alertname']} />
        </li>
      {:else}<li class="quiet">No alerts are firing.</li>{/each}
    </ul>
  {:catch error}<p class="quiet">{describeError(error)}</p>{/await}
</div>

<style>
  .alerts {
    height: 100%;
    overflow: auto;
  }
  ul {
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: 4px 0;
  }
</style>
