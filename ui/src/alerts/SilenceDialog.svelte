<!-- Dialog that creates a silence and previews the alerts that it matches. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import { seriesName, type Labels } from '../charts/series';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import { parseDuration } from '../time.svelte';
  import { type Alert, fetchAlerts, matchesAll, type Matcher, createSilence } from './alerts';

  let { labels, onclose }: { labels: Labels; onclose: () => void } = $props();

  // svelte-ignore state_referenced_locally (the dialog keeps the labels that it was opened with)
  let candidates = $state(Object.entries(labels).map(([name, value]) => ({ name, value, isSelected: true })));
  let duration = $state('2h');
  let comment = $state('');
  let errorMessage = $state('');
  let alerts = $state.raw<Alert[]>([]);
  const matchers = $derived(
    candidates
      .filter(({ isSelected }) => isSelected)
      .map(({ name, value }): Matcher => ({ name, value, isRegex: false, isEqual: true })),
  );
  const affected = $derived(alerts.filter((alert) => matchesAll(alert.labels, matchers)));

  fetchAlerts().then(
    (loaded) => (alerts = loaded),
    (error) => (errorMessage = describeError(error)),
  );

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    const seconds = parseDuration(duration);
    if (!seconds) {
      errorMessage = `Invalid duration "${duration}". Use a value such as 30m, 2h or 1d.`;
      return;
    }
    try {
      await createSilence(matchers, seconds, comment);
      onclose();
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

<Dialog title="Silence" {onclose}>
  <form class="stack" onsubmit={submit}>
    <fieldset>
      <legend>Matchers</legend>
      {#each candidates as matcher (matcher.name)}
        <label class="row">
          <input type="checkbox" bind:checked={matcher.isSelected} />
          <span class="mono">{matcher.name}="{matcher.value}"</span>
        </label>
      {/each}
    </fieldset>
    <label class="field">Duration <input bind:value={duration} list="durations" required /></label>
    <datalist id="durations">
      <option value="30m"></option><option value="2h"></option><option value="8h"></option><option value="1d"
      ></option><option value="7d"></option>
    </datalist>
    <label class="field">
      Comment <input bind:value={comment} required placeholder="Planned database maintenance" />
    </label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    <div>
      <p class="quiet" role="status">
        {affected.length === 1 ? 'Matches 1 firing alert:' : `Matches ${affected.length} firing alerts:`}
      </p>
      <ul>
        {#each affected.slice(0, 8) as alert (alert.fingerprint)}<li class="mono">
            {seriesName(alert.labels)}
          </li>{/each}
      </ul>
    </div>
    <button class="primary" disabled={!matchers.length}>Silence</button>
  </form>
</Dialog>

<style>
  ul {
    margin: 4px 0 0;
    padding-left: 18px;
    overflow-wrap: anywhere;
  }
</style>
