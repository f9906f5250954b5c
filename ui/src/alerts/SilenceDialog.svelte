<!-- Dialog that creates or changes a silence, and previews the alerts that it matches. -->
<script lang="ts">
  import type { GettableAlert, GettableSilence, SilenceMatcher } from '#api';
  import { describeError } from '../api/client';
  import { isConflict } from '../api/conditional';
  import { randomId } from '../api/random-id';
  import { seriesName, type Labels } from '../charts/series';
  import { FieldError, inField } from '../components/action.svelte';
  import Dialog from '../components/Dialog.svelte';
  import Field from '../components/Field.svelte';
  import Form from '../components/Form.svelte';
  import TimeField from '../components/TimeField.svelte';
  import { readDuration } from '../duration';
  import { localTime, parseTime } from '../time.svelte';
  import { fetchAlerts, fetchSilences, saveSilence } from './alerts';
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

  /** A save that seems to fail may have been stored, and the next one must replace it. */
  const newId = randomId();

  let choices = $state(matchersOf(labels ?? {}).map((matcher) => ({ matcher, isSelected: true })));
  let text = $state(silence ? formatMatchers(silence.matchers) : initialText);
  let start = $state(silence ? formatTime(silence.startsAt) : 'now');
  let end = $state(silence ? formatTime(silence.endsAt) : '');
  let duration = $state('2h');
  let comment = $state(silence?.comment ?? '');
  let previous = $state.raw(silence);
  let preview = $state.raw<{ alerts: GettableAlert[] } | { error: string }>();

  function readMatchers(): SilenceMatcher[] {
    if (!labels) return inField('matchers', () => parseMatchers(text));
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
  function readTime(field: string, typed: string, original?: string): string {
    if (original && typed === formatTime(original)) return original;
    const seconds = parseTime(typed);
    if (seconds === undefined)
      throw new FieldError(field, `Invalid time "${typed}". Use now, now+2h or 2030-01-31 22:00.`);
    return new Date(seconds * 1000).toISOString();
  }

  function readEnd(startsAt: string): string {
    if (silence) return readTime('End', end, silence.endsAt);
    const seconds = inField('duration', () => readDuration(duration));
    return new Date(Date.parse(startsAt) + seconds * 1000).toISOString();
  }

  async function save(): Promise<void> {
    const startsAt = readTime('Start', start, silence?.startsAt);
    try {
      await saveSilence(
        { matchers: readMatchers(), startsAt, endsAt: readEnd(startsAt), comment },
        newId,
        previous,
      );
    } catch (error) {
      if (!previous || !isConflict(error)) throw error;
      const stored = (await fetchSilences()).find(({ id }) => id === silence?.id);
      if (stored?.updatedAt === previous.updatedAt) throw error;
      previous = stored;
      throw new Error(describeConflict(stored), { cause: error });
    }
  }

  function describeConflict(stored?: GettableSilence): string {
    const state = stored
      ? `It is ${stored.status.state}, ends at ${formatTime(stored.endsAt)}, and has the comment "${stored.comment}".`
      : 'It no longer exists.';
    return `Someone has changed this silence. ${state} Save again to replace it with your version.`;
  }
</script>

<Dialog title="Silence" onclose={props.onclose}>
  <Form
    action={silence ? 'Save' : 'Silence'}
    onsubmit={save}
    onsaved={props.onclose}
    canSubmit={!labels || choices.some(({ isSelected }) => isSelected)}
    createsObject
  >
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
      <Field
        label="Matchers"
        name="matchers"
        class="mono"
        bind:value={text}
        required
        placeholder={'env=prod, instance=~"db-.*"'}
      />
    {/if}
    <div class="row times">
      <TimeField label="Start" bind:text={start} />
      {#if silence}<TimeField label="End" bind:text={end} />
      {:else}<Field label="Duration" name="duration" bind:value={duration} list="durations" required />{/if}
    </div>
    <datalist id="durations">
      {#each ['30m', '2h', '8h', '1d', '7d'] as value (value)}<option {value}></option>{/each}
    </datalist>
    <Field
      label="Comment"
      name="comment"
      bind:value={comment}
      required
      placeholder="Planned database maintenance"
    />
    {#if preview && 'error' in preview}<p class="quiet" role="status">{preview.error}</p>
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
  </Form>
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
