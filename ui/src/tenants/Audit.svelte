<!-- Audit log tab: searches the changes and denied requests that all nodes have logged. -->
<script lang="ts">
  import type { AuditSearchReport } from '#api';
  import { describeError, get } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { route, updateQuery } from '../router.svelte';
  import { localTime, setRange, tick, time } from '../time.svelte';

  /** The URL parameter of each field. `tenant` selects the tenant of the whole page. */
  const FIELDS = [
    { name: 'text', label: 'Any text', placeholder: 'retention' },
    { name: 'actor', label: 'Actor', placeholder: 'User or key' },
    { name: 'about', label: 'About tenant', placeholder: 'All' },
    { name: 'action', label: 'Action', placeholder: 'revoke' },
    { name: 'object', label: 'Object', placeholder: 'Name of a key' },
  ];
  const LIMIT = 200;

  $effect.pre(() => {
    if (!route.query.has('from')) updateQuery({ from: 'now-7d' });
  });
  const term = (name: string) => route.query.get(name) ?? undefined;

  const searching = $derived(
    get<AuditSearchReport>('api/v1/admin/audit', {
      start: time.range.start,
      // The clocks of the nodes may be ahead of the browser's.
      end: time.to === 'now' ? undefined : time.range.end,
      text: term('text'),
      actor: term('actor'),
      tenant: term('about'),
      action: term('action'),
      object: term('object'),
      limit: LIMIT,
    }),
  );

  function search(event: SubmitEvent & { currentTarget: HTMLFormElement }): void {
    event.preventDefault();
    const form = new FormData(event.currentTarget);
    updateQuery(Object.fromEntries(FIELDS.map(({ name }) => [name, String(form.get(name)).trim()])), true);
    tick();
  }
</script>

<form class="row" role="search" aria-label="Audit log" onsubmit={search}>
  {#each FIELDS as { name, label, placeholder } (name)}
    <label class="field">{label} <input {name} {placeholder} value={term(name) ?? ''} size="14" /></label>
  {/each}
  <button class="primary">Search</button>
</form>
<TimePicker />

{#await searching}
  <Loading />
{:then { data, warnings }}
  {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
  <ScrollArea label="Audit entries" isCard>
    <table>
      <thead>
        <tr>
          <th>Time</th><th>Actor</th><th>Action</th><th>Object</th><th>Tenant</th><th>Status</th><th>Node</th>
        </tr>
      </thead>
      <tbody>
        {#each data.entries as entry, index (index)}
          <tr>
            <td class="time">{localTime(Date.parse(entry.time) / 1000)}</td>
            <td>
              {entry.keyName || entry.who}
              <div class="quiet">{entry.keyName ? `${entry.who}, ` : ''}{entry.from}</div>
            </td>
            <td class="action">
              {entry.action || entry.what}
              <div class="quiet mono">{entry.action ? entry.what : ''} {entry.with}</div>
            </td>
            <td class="object">{entry.object ?? ''}</td>
            <td>{entry.tenant?.replaceAll('|', ', ') ?? ''}</td>
            <td>
              {#if entry.status}<span class={['tag', { bad: entry.status >= 400 }]}>{entry.status}</span>{/if}
            </td>
            <td>{entry.node}</td>
          </tr>
        {:else}<tr><td colspan="7">No entry matches in this time range.</td></tr>{/each}
      </tbody>
    </table>
  </ScrollArea>
  {const oldest = $derived(data.isTruncated ? data.entries.at(-1) : undefined)}
  {#if oldest}
    <div><button onclick={() => setRange(time.from, oldest.time)}>Older entries</button></div>
  {/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}

<style>
  form {
    align-items: flex-end;
  }
  .time {
    white-space: nowrap;
  }
  .action {
    overflow-wrap: anywhere;
  }

  .object {
    min-width: 120px;
    overflow-wrap: anywhere;
  }
</style>
