<!-- All groups of rules, with how they are. Their texts can be changed, as in a rule file. -->
<script lang="ts">
  import Pencil from '@lucide/svelte/icons/pencil';
  import Plus from '@lucide/svelte/icons/plus';
  import { reason } from '../api/client';
  import { formatValue } from '../charts/units';
  import { holds } from '../components/filter';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { link } from '../router.svelte';
  import { may } from '../session.svelte';
  import { ago, durationText, time } from '../time.svelte';
  import { groups, type Group } from './alerts';
  import RuleEditor from './RuleEditor.svelte';
  import Why from './ExplainDialog.svelte';

  let filter = $state('');
  let edited = $state.raw<{ namespace: string; group?: string }>();
  let asked = $state.raw<{ group: Group; rule: string }>();
  let round = $state(0);
  const found = $derived.by(() => {
    void [time.range, round];
    return groups();
  });
  const STATES: Record<string, string> = { firing: 'bad', pending: 'warn', inactive: 'good' };

  function shown(all: Group[]): Group[] {
    return all.flatMap((group) => {
      const rules = group.rules.filter(({ name, query }) =>
        holds(`${group.file} ${group.name} ${name} ${query}`, filter),
      );
      return rules.length ? [{ ...group, rules }] : [];
    });
  }
</script>

{#await found}
  <p class="quiet">…</p>
{:then { data, warnings }}
  <div class="row">
    <input bind:value={filter} placeholder="Filter" aria-label="Filter the rules" />
    {#if may('rules')}<button onclick={() => (edited = { namespace: 'alerts' })}>
        <Plus size={16} /> New group
      </button>{/if}
  </div>
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  {#each shown(data.groups) as group (`${group.file} ${group.name}`)}
    <section class="card">
      <header class="row spread">
        <h2>{group.file} / {group.name} <span class="quiet">every {durationText(group.interval)}</span></h2>
        {#if may('rules')}
          <button class="small" onclick={() => (edited = { namespace: group.file, group: group.name })}>
            <Pencil size={13} /> Change
          </button>
        {/if}
      </header>
      <Wide label="Rules">
        <table>
          <thead>
            <tr>
              <th>State</th><th>Rule</th><th>Query</th><th class="number">Took</th><th class="number">
                Last
              </th><th><span class="hidden">Actions</span></th>
            </tr>
          </thead>
          <tbody>
            {#each group.rules as rule, index (index)}
              <tr>
                <td>
                  <span class="tag {rule.health === 'err' ? 'bad' : (STATES[rule.state ?? ''] ?? '')}">
                    {rule.health === 'err' ? 'error' : (rule.state ?? 'recording')}
                  </span>
                </td>
                <td>
                  <b>{rule.name}</b>{#if rule.duration}<div class="quiet">
                      for {durationText(rule.duration)}
                    </div>{/if}
                </td>
                <td class="mono query">
                  <a href={link('explore', { q: rule.query })}>{rule.query}</a>{#if rule.lastError}<Notice
                      kind="bad"
                    >
                      {rule.lastError}
                    </Notice>{/if}
                </td>
                <td class="number">{formatValue(rule.evaluationTime, 's')}</td>
                <td class="number">
                  {rule.lastEvaluation.startsWith('0001') ? 'never' : ago(rule.lastEvaluation)}
                </td>
                <td>
                  {#if rule.type === 'alerting'}<button
                      class="small"
                      onclick={() => (asked = { group, rule: rule.name })}
                    >
                      Why?
                    </button>{/if}
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Wide>
    </section>
  {:else}
    <Notice>
      No rules{filter ? ' with this in their names' : ' yet'}. <code>saturnctl rules load FILE</code> takes rule
      files of Prometheus as they are.
    </Notice>
  {/each}
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
{/await}
{#if edited}<RuleEditor {...edited} onclose={() => ((edited = undefined), (round += 1))} />{/if}
{#if asked}<Why {...asked} onclose={() => (asked = undefined)} />{/if}

<style>
  header {
    padding: 10px;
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
