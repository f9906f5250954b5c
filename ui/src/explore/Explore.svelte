<!-- Asks questions in PromQL, each in a panel of its own. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import TimePicker from '../components/TimePicker.svelte';
  import { change, place } from '../router.svelte';
  import Panel from './Panel.svelte';

  /** Questions are in the address as `q`, `q2`, `q3`, with their views in `view`, `view2`. */
  const suffix = (index: number) => (index === 0 ? '' : String(index + 1));
  const numbers = $derived.by(() => {
    const used = [...place.query.keys()]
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
  {#each numbers as number (number)}
    <Panel
      query={place.query.get(`q${suffix(number)}`) ?? ''}
      view={place.query.get(`view${suffix(number)}`) ?? 'graph'}
      onquery={(text) => change({ [`q${suffix(number)}`]: text || ' ' }, true)}
      onview={(view) => change({ [`view${suffix(number)}`]: view === 'graph' ? undefined : view })}
      onremove={numbers.length > 1
        ? () => change({ [`q${suffix(number)}`]: undefined, [`view${suffix(number)}`]: undefined }, true)
        : undefined}
    />
  {/each}
  <div>
    <button onclick={() => change({ [`q${suffix((numbers.at(-1) ?? 0) + 1)}`]: ' ' })}>
      <Plus size={16} /> Another question
    </button>
  </div>
</div>
