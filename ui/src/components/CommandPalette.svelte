<!-- Finds pages, dashboards and metrics by a part of their names. -->
<script lang="ts">
  import { get } from '../api/client';
  import { search } from '../api/search';
  import { PAGES } from '../pages';
  import { go, link } from '../router.svelte';
  import { chooseTheme, isDark, may } from '../session.svelte';
  import { holds } from './filter';

  let { onclose }: { onclose: () => void } = $props();

  interface Choice {
    name: string;
    kind: string;
    act: () => void;
  }
  const PAUSE_MS = 120;

  let dialog: HTMLDialogElement;
  let text = $state('');
  let at = $state(0);
  let metrics = $state<string[]>([]);
  let dashboards = $state<{ uid: string; title: string }[]>([]);

  const fixed: Choice[] = [
    ...PAGES.map(({ name, path }) => ({ name, kind: 'page', act: () => go(path) })),
    { name: 'Alert history', kind: 'page', act: () => go('alerts/history') },
    { name: 'Silences', kind: 'page', act: () => go('alerts/silences') },
    { name: 'Import a dashboard of Grafana', kind: 'action', act: () => go('dashboards/import') },
    {
      name: 'Change between light and dark',
      kind: 'action',
      act: () => chooseTheme(isDark() ? 'light' : 'dark'),
    },
  ];
  const all = $derived([
    ...fixed,
    ...dashboards.map(({ uid, title }) => ({
      name: title,
      kind: 'dashboard',
      act: () => go(`dashboards/${encodeURIComponent(uid)}`),
    })),
  ]);
  const found = $derived.by(() => {
    const named = all.filter(({ name }) => holds(name, text));
    const ofMetrics = metrics.map((name) => ({
      name,
      kind: 'metric',
      act: () => (location.hash = link('explore', { q: name })),
    }));
    return [...named, ...ofMetrics].slice(0, 40);
  });

  $effect(() => {
    dialog.showModal();
    if (!may('read')) return;
    get<{ dashboards: { uid: string; title: string }[] }>('api/v1/dashboards').then(
      ({ data }) => (dashboards = data.dashboards),
      () => {},
    );
  });

  $effect(() => {
    const wanted = text.trim();
    at = 0;
    if (wanted.length < 2 || !may('read')) {
      metrics = [];
      return;
    }
    const stop = new AbortController();
    const timer = setTimeout(() => {
      search('metric_names', wanted, {}, stop.signal).then(
        (names) => (metrics = names.slice(0, 20)),
        () => {},
      );
    }, PAUSE_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  });

  function press(event: KeyboardEvent): void {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) {
      event.preventDefault();
      at = (at + step + found.length) % Math.max(1, found.length);
      document.getElementById(`choice-${at}`)?.scrollIntoView({ block: 'nearest' });
    } else if (event.key === 'Enter') {
      event.preventDefault();
      take(found[at]);
    }
  }

  function take(choice: Choice | undefined): void {
    if (!choice) return;
    dialog.close();
    choice.act();
  }
</script>

<dialog
  bind:this={dialog}
  {onclose}
  aria-label="Search"
  onclick={(event) => event.target === dialog && dialog.close()}
>
  <input
    bind:value={text}
    onkeydown={press}
    placeholder="Page, dashboard or metric"
    role="combobox"
    aria-label="Page, dashboard or metric"
    aria-expanded="true"
    aria-controls="choices"
    aria-activedescendant={found.length ? `choice-${at}` : undefined}
  />
  <div id="choices" role="listbox" aria-label="Found">
    {#each found as choice, index (`${choice.kind} ${choice.name} ${index}`)}
      <!-- svelte-ignore a11y_click_events_have_key_events (the field above takes the keys) -->
      <div
        id="choice-{index}"
        class="choice"
        role="option"
        tabindex="-1"
        aria-selected={index === at}
        onclick={() => take(choice)}
      >
        <span>{choice.name}</span><span class="quiet">{choice.kind}</span>
      </div>
    {/each}
  </div>
  {#if !found.length}<p class="quiet">Nothing has this name.</p>{/if}
</dialog>

<style>
  dialog {
    width: min(600px, calc(100vw - 24px));
    margin-top: 12vh;
    padding: 8px;
    border: 1px solid var(--line);
    border-radius: 12px;
    background: var(--raised);
    color: var(--text);
    box-shadow: var(--shadow);
  }
  dialog::backdrop {
    background: rgb(10 14 24 / 45%);
  }
  input {
    width: 100%;
    min-height: 42px !important;
    border-color: transparent !important;
    background: none !important;
    font-size: 16px;
  }
  #choices {
    max-height: 50vh;
    overflow-y: auto;
  }
  .choice {
    display: flex;
    justify-content: space-between;
    gap: 12px;
    padding: 8px 10px;
    border-radius: 7px;
    cursor: pointer;
    overflow-wrap: anywhere;
  }
  .choice[aria-selected='true'],
  .choice:hover {
    background: var(--hover);
  }
  p {
    padding: 10px;
  }
</style>
