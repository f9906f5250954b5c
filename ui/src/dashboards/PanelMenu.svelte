<!-- The menu of a dashboard panel. -->
<script lang="ts" module>
  /** What the dashboard can do with a panel. */
  export interface PanelActions {
    view?: () => void;
    edit?: () => void;
    duplicate?: () => void;
    remove?: () => void;
  }
</script>

<script lang="ts">
  import Ellipsis from '@lucide/svelte/icons/ellipsis';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import { download } from '../explore/share';
  import { link, navigate } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { time } from '../time.svelte';
  import { framesAsCsv } from './data/csv';
  import { type PanelData, queryOf } from './data/data';
  import { asList, type Json, kindOf, type PanelJson, type Target } from './model/grafana';
  import { resolveLink } from './model/links';
  import type { VariableValues } from './model/variables';

  interface Props {
    panel: PanelJson;
    title: string;
    targets: Target[];
    values: VariableValues;
    data?: PanelData;
    isTable: boolean;
    actions: PanelActions;
    oncreatealert: (query: string) => void;
  }
  let {
    panel,
    title,
    targets,
    values,
    data,
    isTable = $bindable(),
    actions,
    oncreatealert,
  }: Props = $props();

  const kind = $derived(kindOf(panel));
  const links = $derived(asList(panel.links as Json[]).flatMap((json) => resolveLink(json, values) ?? []));
  const edits = $derived([
    ['Edit', actions.edit],
    ['Duplicate', actions.duplicate],
    ['Remove', actions.remove],
  ] as const);

  async function explore(): Promise<void> {
    const queries = await Promise.all(targets.map((target) => queryOf(target, values)));
    navigate('explore', {
      ...Object.fromEntries(queries.map((query, index) => [index ? `q${index + 1}` : 'q', query])),
      from: time.from,
      to: time.to === 'now' ? undefined : time.to,
    });
  }

  function changesLink(q: string, { range }: PanelData): string {
    return link('changes', { q, start: String(Math.floor(range.start)), end: String(Math.floor(range.end)) });
  }

  const createAlert = async () => oncreatealert(await queryOf(targets[0]!, values));
  const downloadCsv = () => download(`${title || 'panel'}.csv`, framesAsCsv(data?.frames ?? []));
</script>

<Menu label="Actions for {title || 'this panel'}" side="right" kind="plain small icon more">
  {#snippet button()}<Ellipsis size={15} />{/snippet}
  {#snippet children(close)}
    {#snippet item(text: string, action: () => unknown)}
      <button class="item" onclick={() => (close(), action())}>{text}</button>
    {/snippet}
    {#each data?.warnings ?? [] as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
    {#if actions.view}{@render item('View', actions.view)}{/if}
    {#if targets.length}
      {@render item('Explore', explore)}
      {#if data && kind === 'graph'}
        {#each data.queries as query, index (index)}
          <a class="button item" href={changesLink(query, data)} title={query}>
            What changed?{data.queries.length > 1 ? ` (query ${targets[index]?.refId ?? index + 1})` : ''}
          </a>
        {/each}
      {/if}
      {#if hasScope('rules')}{@render item('Create alert rule', createAlert)}{/if}
      {#if kind !== 'table'}
        {@render item(isTable ? 'Show visualization' : 'Show as table', () => (isTable = !isTable))}
      {/if}
      {#if data?.frames.length}{@render item('Download CSV', downloadCsv)}{/if}
    {/if}
    {#each links as { title, href, target }, index (index)}
      <a class="button item" {href} {target}>{title}</a>
    {/each}
    {#each edits as [text, action] (text)}{#if action}{@render item(text, action)}{/if}{/each}
  {/snippet}
</Menu>
