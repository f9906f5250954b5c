<!-- All alerts that are active, with what can be done about them. -->
<script lang="ts">
  import BellOff from '@lucide/svelte/icons/bell-off';
  import CircleCheckBig from '@lucide/svelte/icons/circle-check-big';
  import HandHelping from '@lucide/svelte/icons/hand-helping';
  import { get, reason } from '../api/client';
  import { type Matrix, queryRange, stepFor } from '../api/query';
  import { inks } from '../charts/colours';
  import { nameOf, toColumns } from '../charts/series';
  import StateTimeline, { spansOf, type Row } from '../charts/StateTimeline.svelte';
  import { holds } from '../components/filter';
  import LabelTags from '../components/LabelTags.svelte';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { may } from '../session.svelte';
  import { ago, poll, time } from '../time.svelte';
  import { type Alert, alertsNow, areSame, groups, type Group, type HistoryEvent } from './alerts';
  import Care from './AcknowledgeDialog.svelte';
  import SilenceMaker from './SilenceDialog.svelte';
  import Why from './ExplainDialog.svelte';

  interface Line {
    alert: Alert;
    state: 'pending' | 'firing' | 'silenced' | 'inhibited' | 'muted';
    care?: HistoryEvent;
  }
  const STATES = { firing: 'bad', pending: 'warn', silenced: '', inhibited: '', muted: '' };
  const RENEW_MS = 10_000;

  let lines = $state.raw<Line[]>();
  let rules = $state.raw<Group[]>([]);
  let timeline = $state.raw<Row[]>([]);
  let warnings = $state.raw<string[]>([]);
  let mistake = $state('');
  let filter = $state('');
  let chosen = $state.raw<{ what: 'silence' | 'care' | 'why'; alert: Alert }>();

  async function look(): Promise<void> {
    try {
      const [alerts, answer, { data }] = await Promise.all([
        alertsNow(),
        groups(),
        get<{ events: HistoryEvent[] }>('api/v1/alerts/history', { limit: 2000 }),
      ]);
      rules = answer.data.groups;
      warnings = answer.warnings;
      const known = alerts.map((alert) => lineOf(alert, data.events));
      // Those that do not fire yet are known to their rules only.
      const pending = rules
        .flatMap(({ rules }) => rules)
        .flatMap(({ alerts = [] }) => alerts.filter(({ state }) => state === 'pending'));
      const early = pending.map(({ labels, annotations, activeAt }): Line => {
        const status = { state: 'pending', silencedBy: [], inhibitedBy: [], mutedBy: [] };
        const alert = {
          fingerprint: nameOf(labels),
          labels,
          annotations,
          startsAt: activeAt,
          generatorURL: '',
          receivers: [],
          status,
        };
        return { alert, state: 'pending' };
      });
      lines = [...known, ...early];
      mistake = '';
    } catch (error) {
      mistake = reason(error);
    }
  }

  function lineOf(alert: Alert, events: HistoryEvent[]): Line {
    const { silencedBy, inhibitedBy, mutedBy } = alert.status;
    const state = silencedBy.length
      ? 'silenced'
      : inhibitedBy.length
        ? 'inhibited'
        : mutedBy.length
          ? 'muted'
          : 'firing';
    const care = events.find(
      ({ event, labels, time }) =>
        event === 'acknowledged' && time >= alert.startsAt && areSame(labels, alert.labels),
    );
    return { alert, state, care };
  }

  $effect(() => {
    void time.range;
    void look();
    return poll(look, RENEW_MS);
  });

  $effect(() => {
    const range = time.range;
    const stop = new AbortController();
    queryRange(
      'max without (alertstate) ((ALERTS{alertstate="firing"} * 2) or ALERTS)',
      range,
      stepFor(range, 300),
      stop.signal,
    ).then(
      (answer) => (timeline = rowsOf(answer)),
      () => {},
    );
    return () => stop.abort();
  });

  function rowsOf({ data, start, end, step }: Matrix): Row[] {
    const names = data.result.map(({ metric: { alertname = '', alertstate: _, __name__: __, ...rest } }) =>
      nameOf({ __name__: alertname, ...rest }),
    );
    const { times, columns } = toColumns(data.result.slice(0, 30), start, end, step, names);
    const { bad, warn } = inks();
    const state = (value: number) =>
      value > 1 ? { colour: bad, text: 'firing' } : { colour: warn, text: 'pending' };
    return columns.map(({ name, values }) => ({ name, spans: spansOf(times, values, state) }));
  }

  const shown = $derived(
    (lines ?? []).filter(({ alert, state }) =>
      holds(`${state} ${nameOf(alert.labels)} ${alert.annotations.summary ?? ''}`, filter),
    ),
  );
  const ruleOf = ({ labels }: Alert) =>
    rules
      .flatMap((group) => group.rules.map((rule) => ({ group, rule })))
      .find(({ rule }) => rule.name === labels.alertname);
</script>

{#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
{#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
{#if lines?.length}
  <div class="row">
    <input bind:value={filter} placeholder="Filter" aria-label="Filter the alerts" />
    <span class="quiet">{shown.length} of {lines.length}</span>
  </div>
  <Wide label="Alerts" isCard>
    <table>
      <thead>
        <tr>
          <th>State</th><th>Alert</th><th>Labels</th><th>Since</th><th>
            <span class="hidden">Actions</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {#each shown as { alert, state, care } (alert.fingerprint)}
          <tr>
            <td>
              <span class="tag {STATES[state]}">{state}</span>
              {#if care}<div class="quiet care" title={care.detail}>
                  <CircleCheckBig size={13} />
                  {care.by}
                </div>{/if}
            </td>
            <td>
              <b>{alert.labels.alertname}</b>
              <div>{alert.annotations.summary ?? alert.annotations.description ?? ''}</div>
            </td>
            <td><LabelTags labels={alert.labels} without={['alertname']} /></td>
            <td class="since" title={alert.startsAt}>{ago(alert.startsAt)}</td>
            <td>
              <div class="row actions">
                {#if ruleOf(alert)}<button class="small" onclick={() => (chosen = { what: 'why', alert })}>
                    Why?
                  </button>{/if}
                {#if may('rules') && state !== 'pending'}
                  <button class="small" onclick={() => (chosen = { what: 'care', alert })}>
                    <HandHelping size={14} /> Acknowledge
                  </button>
                  <button class="small" onclick={() => (chosen = { what: 'silence', alert })}>
                    <BellOff size={14} /> Silence
                  </button>
                {/if}
              </div>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Wide>
{:else if lines}
  <Notice kind="good">
    No alert fires. {rules.length
      ? ''
      : 'There are no rules yet: make one from any graph of the page Explore, or load a rule file with saturnctl rules load.'}
  </Notice>
{/if}
{#if timeline.length}
  <section class="card stack when" aria-label="When alerts were active">
    <h2>When</h2>
    <StateTimeline rows={timeline} range={time.range} />
  </section>
{/if}

{#if chosen?.what === 'silence'}
  <SilenceMaker labels={chosen.alert.labels} onclose={() => ((chosen = undefined), void look())} />
{:else if chosen?.what === 'care'}
  <Care alert={chosen.alert} onclose={() => ((chosen = undefined), void look())} />
{:else if chosen?.what === 'why'}
  {const found = $derived(ruleOf(chosen.alert))}
  {#if found}<Why group={found.group} rule={found.rule.name} onclose={() => (chosen = undefined)} />{/if}
{/if}

<style>
  .when {
    padding: 12px;
  }
  .since {
    white-space: nowrap;
  }
  .actions {
    flex-wrap: nowrap;
    justify-content: flex-end;
  }
  .care {
    display: flex;
    align-items: center;
    gap: 4px;
    margin-top: 4px;
    font-size: 12px;
  }
</style>
