<!-- Dialog that creates or changes a silence, and previews the alerts that it matches. -->
<script lang="ts">
  import type { GettableAlert, GettableSilence, SilenceMatcher } from '#api';
  import { describeError } from '../api/client';
  import { seriesName, type Labels } from '../charts/series';
  import Dialog from '../components/Dialog.svelte';
  import Notice from '../components/Notice.svelte';
  import TimeField from '../components/TimeField.svelte';
  import { localTime, parseDuration, parseTime } from '../time.svelte';
  import { fetchAlerts, fetchSilences, saveSilence } from './alerts';
  import { isConflict } from './conditional';
  import { formatMatcher, formatMatchers, matchersOf, parseMatchers } from './matchers';

  interface Props {
    /** The labels of an alert, from which the user chooses. */
    labels?: Labels;
    /** Without `labels`, the initial matchers. */
    text?: string;
    /** The silence to change. */
    silence?: GettableSilence;
    onclose: () => void;
  }
  let props: Props = $props();
  // svelte-ignore state_referenced_locally (the dialog keeps what it was opened with)
  const { labels, text: initialText = '', silence } = props;

  const DEBOUNCE_MS = 250;
  const SHOWN_MAX = 8;
  const formatTime = (time: string) => localTime(Date.parse(time) / 1000);

  let choices = $state(matchersOf(labels ?? {}).map((matcher) => ({ matcher, isSelected: true })));
  let text = $state(silence ? formatMatchers(silence.matchers) : initialText);
  let start = $state(silence ? formatTime(silence.startsAt) : 'now');
  let end = $state(silence ? formatTime(silence.endsAt) : '');
  let duration = $state('2h');
  let comment = $state(silence?.comment ?? '');
  let previous = $state.raw(silence);
  let errorMessage = $state('');
  let preview = $state.raw<{ alerts: GettableAlert[] } | { error: string }>();

  function readMatchers(): SilenceMatcher[] {
    if (!labels) return parseMatchers(text);
    return choices.filter(({ isSelected }) => isSelected).map(({ matcher }) => matcher);
  }

  $effect(() => {
    void [text, choices.map(({ isSelected }) => isSelected)];
    let isCurrent = true;
    const load = async () => {
      const matchers = readMatchers();
      return matchers.length ? { alerts: await fetchAlerts(matchers) } : undefined;
    };
    const update = async () => {
      const result = await load().catch((error: unknown) => ({ error: describeError(error) }));
      if (isCurrent) preview = result;
    };
    const timer = setTimeout(update, DEBOUNCE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  });

  /** A time that the user has not changed keeps its milliseconds. Otherwise the silence would get a new ID. */
  function readTime(typed: string, original?: string): string {
    if (original && typed === formatTime(original)) return original;
    const seconds = parseTime(typed);
    if (seconds === undefined)
      throw new Error(`Invalid time "${typed}". Use now, now+2h or 2030-01-31 22:00.`);
    return new Date(seconds * 1000).toISOString();
  }

  function readEnd(startsAt: string): string {
    if (silence) return readTime(end, silence.endsAt);
    const seconds = parseDuration(duration.trim());
    if (!seconds) throw new Error(`Invalid duration "${duration}". Use a value such as 30m, 2h or 1d.`);
    return new Date(Date.parse(startsAt) + seconds * 1000).toISOString();
  }

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    try {
      const startsAt = readTime(start, silence?.startsAt);
      await saveSilence({ matchers: readMatchers(), startsAt, endsAt: readEnd(startsAt), comment }, previous);
      props.onclose();
    } catch (error) {
      errorMessage = describeError(error);
      if (isConflict(error)) await adoptStoredVersion().catch(() => {});
    }
  }

  async function adoptStoredVersion(): Promise<void> {
    const stored = (await fetchSilences()).find(({ id }) => id === silence?.id);
    previous = stored;
    const state = stored
      ? `It is ${stored.status.state}, ends at ${formatTime(stored.endsAt)}, and has the comment "${stored.comment}".`
      : 'It no longer exists.';
    errorMessage = `Someone has changed this silence. ${state} Save again to replace it with your version.`;
  }
</script>

<Dialog title="Silence" onclose={props.onclose}>
  <form class="stack" onsubmit={submit}>
    {#if labels}
      <fieldset>
        <legend>Matchers</legend>
        {#each choices as choice (choice.matcher.name)}
          <label class="row">
            <input type="checkbox" bind:checked={choice.isSelected} />
            <span class="mono">{formatMatcher(choice.matcher)}</span>
          </label>
        {/each}
      </fieldset>
    {:else}
      <label class="field">
        Matchers
        <input class="mono" bind:value={text} required placeholder={'env=prod, instance=~"db-.*"'} />
      </label>
    {/if}
    <div class="row times">
      <TimeField label="Start" bind:text={start} />
      {#if silence}<TimeField label="End" bind:text={end} />
      {:else}<label class="field">
          Duration <input bind:value={duration} list="durations" required />
        </label>{/if}
    </div>
    <datalist id="durations">
      {#each ['30m', '2h', '8h', '1d', '7d'] as value (value)}<option {value}></option>{/each}
    </datalist>
    <label class="field">
      Comment <input bind:value={comment} required placeholder="Planned database maintenance" />
    </label>
    {#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
    {#if preview && 'error' in preview}
      {#if preview.error !== errorMessage}<p class="quiet" role="status">{preview.error}</p>{/if}
    {:else if preview}
      {const count = $derived(preview.alerts.length)}
      <div>
        <p class="quiet" role="status">
          {count === 1 ? 'Matches 1 firing alert:' : `Matches ${count} firing alerts${count ? ':' : '.'}`}
        </p>
        <ul>
          {#each preview.alerts.slice(0, SHOWN_MAX) as alert (alert.fingerprint)}
            <li class="mono">{seriesName(alert.labels)}</li>
          {/each}
          {#if count > SHOWN_MAX}<li>and {count - SHOWN_MAX} more</li>{/if}
        </ul>
      </div>
    {/if}
    <button class="primary" disabled={labels && choices.every(({ isSelected }) => !isSelected)}>
      {silence ? 'Save' : 'Silence'}
    </button>
  </form>
</Dialog>

<style>
  .times {
    align-items: flex-start;
  }
  ul {
    margin: 4px 0 0;
    padding-left: 18px;
    overflow-wrap: anywhere;
  }
</style>
