<!-- Rules tab: all rule groups with the state and health of their rules. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import type { Rule, RuleGroup, RulesResponse } from '#api';
  import { type ApiResponse, describeError } from '../api/client';
  import { formatValue } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import { matchesFilter } from '../components/filter';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link, route } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { ago, formatDuration, poll, time } from '../time.svelte';
  import { fetchRuleGroups, type RuleName, selectorOf } from './alerts';
  import BackfillDialog from './BackfillDialog.svelte';
  import RuleEditor from './RuleEditor.svelte';
  import ExplainDialog from './ExplainDialog.svelte';

  let filter = $state(route.query.get('filter') ?? '');
  let edited = $state.raw<{ namespace: string; group?: string }>();
  let explained = $state.raw<RuleName>();
  let backfilled = $state.raw<RuleGroup>();
  let response = $state.raw<ApiResponse<RulesResponse>>();
  let errorMessage = $state('');

  /** A new rule is evaluated within seconds, and the page follows that more closely. */
  const POLL_INTERVALS_MS = { usual: 30_000, withNewRules: 2000 };
  const isNew = ({ lastEvaluation }: Rule) => lastEvaluation.startsWith('0001');
  const hasNewRules = $derived(response?.data.groups.some(({ rules }) => rules.some(isNew)));

  async function refresh(): Promise<void> {
    try {
      response = await fetchRuleGroups();
      errorMessage = '';
    } catch (error) {
      errorMessage = `${describeError(error)}${response ? ' The list below is out of date.' : ''}`;
    }
  }

  $effect(() => {
    void time.range;
    void refresh();
  });
  $effect(() => poll(refresh, POLL_INTERVALS_MS[hasNewRules ? 'withNewRules' : 'usual']));

  /** The namespaces of generated rules, and the pages on which their sources are edited. */
  const GENERATED = new Map([
    ['saturn:slos', 'services'],
    ['saturn:aggregation', 'tenants/cost'],
  ]);
  const STATE_CLASSES: Record<string, string> = { firing: 'bad', pending: 'warn', inactive: 'good' };

  const isShown = (group: RuleGroup, { name, query }: Rule) =>
    matchesFilter(`${group.file} ${group.name} ${name} ${query}`, filter);
  const filterGroups = (all: RuleGroup[]) =>
    all.filter((group) => group.rules.some((rule) => isShown(group, rule)));
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{:else if !response}<Loading />{/if}
{#if response}
  {const { data, warnings, infos } = $derived(response)}
  <div class="row">
    <input bind:value={filter} placeholder="Filter" aria-label="Filter the rules" />
    {#if hasScope('rules')}<button onclick={() => (edited = { namespace: 'alerts' })}>
        <Plus size={16} /> New group
      </button>{/if}
  </div>
  {#each new Set([...warnings, ...infos]) as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#if data.groups.some(({ shadow }) => shadow)}
    <Notice kind="warn">
      Groups in shadow mode record no series and send no alerts. To activate one, edit it and remove
      <code>shadow: true</code>, or run <code>saturnctl rules activate --all</code>.
    </Notice>
  {/if}
  {#each filterGroups(data.groups) as group (`${group.file} ${group.name}`)}
    <section class="card">
      <header class="row spread">
        <h2>
          {group.file} / {group.name} <span class="quiet">every {formatDuration(group.interval)}</span>
          {#if group.shadow}<span class="tag warn">shadow mode</span>{/if}
        </h2>
        {#if GENERATED.has(group.file)}
          <a href={link(GENERATED.get(group.file)!)}>Generated</a>
        {:else if hasScope('rules')}
          <button class="small" onclick={() => (edited = { namespace: group.file, group: group.name })}>
            <Pencil size={13} /> Edit
          </button>
        {/if}
      </header>
      {#if group.externalLabels || group.inputFilter || group.alertRelabelConfigs}
        <div class="row quiet options">
          {#if group.externalLabels}<span>
              External labels: <code>{selectorOf(group.externalLabels)}</code>
            </span>{/if}
          {#if group.inputFilter}<span>Input filter: <code>{group.inputFilter}</code></span>{/if}
          {#if group.alertRelabelConfigs}<span>
              Alert relabel rules: {group.alertRelabelConfigs.length}
            </span>{/if}
        </div>
      {/if}
      <ScrollArea label="Rules">
        <table>
          <thead>
            <tr>
              <th>State</th><th>Rule</th><th>Query</th><th class="number">Duration</th><th class="number">
                Last evaluation
              </th><th><span class="hidden">Actions</span></th>
            </tr>
          </thead>
          <tbody>
            {#each [...group.rules.entries()].filter( ([, rule]) => isShown(group, rule) ) as [index, rule] (index)}
              <tr>
                <td>
                  <span class="tag {rule.health === 'err' ? 'bad' : (STATE_CLASSES[rule.state ?? ''] ?? '')}">
                    {rule.health === 'err' ? 'error' : (rule.state ?? 'recording')}
                  </span>
                </td>
                <td>
                  <b>{rule.name}</b>{#if rule.duration}<div class="quiet">
                      for {formatDuration(rule.duration)}
                    </div>{/if}
                </td>
                <td class="mono query">
                  {const query = $derived(rule.expr ?? rule.query)}
                  <a href={link('explore', { q: query })}>{query}</a>{#if rule.lastError}<Notice
                      kind={rule.health === 'err' ? 'bad' : 'warn'}
                    >
                      {rule.lastError}
                    </Notice>{/if}
                </td>
                <td class="number">{formatValue(rule.evaluationTime, 's')}</td>
                <td class="number">
                  {isNew(rule) ? 'not yet' : ago(rule.lastEvaluation)}
                </td>
                <td>
                  {#if rule.type === 'alerting'}<button
                      class="small"
                      onclick={() =>
                        (explained = { namespace: group.file, group: group.name, index, name: rule.name })}
                    >
                      Explain
                    </button>{:else if hasScope('rules') && !group.shadow}<button
                      class="small"
                      onclick={() => (backfilled = group)}
                    >
                      Backfill
                    </button>{/if}
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      </ScrollArea>
    </section>
  {:else}
    <Notice>
      No rules{filter ? ' match the filter' : ' yet'}. Load Prometheus rule files with
      <code>saturnctl rules load FILE</code>.
    </Notice>
  {/each}
{/if}
{#if edited}<RuleEditor {...edited} onclose={() => ((edited = undefined), refresh())} />{/if}
{#if backfilled}<BackfillDialog group={backfilled} onclose={() => (backfilled = undefined)} />{/if}
{#if explained}<ExplainDialog rule={explained} onclose={() => (explained = undefined)} />{/if}

<style>
  header {
    padding: 10px;
  }
  .options {
    padding: 0 10px 10px;
    overflow-wrap: anywhere;
  }
  .query {
    min-width: 260px;
    overflow-wrap: anywhere;
  }
  .query a {
    color: inherit;
    text-decoration: none;
  }
  .query a:hover {
    text-decoration: underline;
  }
</style>
