<!-- Explore page: runs ad hoc PromQL queries, each in its own panel. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import TimePicker from '../components/TimePicker.svelte';
  import { updateQuery, route } from '../router.svelte';
  import Panel from './Panel.svelte';

  /** The URL holds the queries in `q`, `q2`, `q3` and likewise their `view` and `step`. */
  const suffix = (index: number) => (index === 0 ? '' : String(index + 1));
  const panelIndexes = $derived.by(() => {
    const used = [...route.query.keys()]
      .flatMap((name) => /^q(\d*)$/.exec(name)?.[1] ?? [])
      .map((text) => Number(text || 1) - 1);
    return used.length ? used.sort((a, b) => a - b) : [0];
  });
</script>

<div class="stack">
  <div class="row spread">
    <h1>Explore</h1>
    <TimePicker />
  </div>
  {#each panelIndexes as panelIndex (panelIndex)}
    <Panel
      query={route.query.get(`q${suffix(panelIndex)}`) ?? ''}
      view={route.query.get(`view${suffix(panelIndex)}`) ?? 'graph'}
      step={route.query.get(`step${suffix(panelIndex)}`) ?? ''}
      onstep={(step) => updateQuery({ [`step${suffix(panelIndex)}`]: step })}
      onquery={(text) => updateQuery({ [`q${suffix(panelIndex)}`]: text || ' ' }, true)}
      onview={(view) => updateQuery({ [`view${suffix(panelIndex)}`]: view === 'graph' ? undefined : view })}
      onremove={panelIndexes.length > 1
        ? () =>
            updateQuery(
              Object.fromEntries(['q', 'view', 'step'].map((name) => [name + suffix(panelIndex), undefined])),
              true,
            )
        : undefined}
    />
  {/each}
  <div>
    <button onclick={() => updateQuery({ [`q${suffix((panelIndexes.at(-1) ?? 0) + 1)}`]: ' ' })}>
      <Plus size={16} /> Add query
    </button>
  </div>
</div>
