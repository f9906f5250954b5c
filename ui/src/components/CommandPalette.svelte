<!-- Command palette: searches pages, actions, dashboards and metrics by name. -->
<script lang="ts">
  import type { DashboardList } from '#api';
  import { get } from '../api/client';
  import { selector } from '../api/promql';
  import { search } from '../api/search';
  import { PAGES, shortcuts } from '../pages';
  import { navigate } from '../router.svelte';
  import { selectTheme, isDark, hasScope, session } from '../session.svelte';
  import { matchesFilter } from './filter';

  let { onclose }: { onclose: () => void } = $props();

  interface Command {
    name: string;
    kind: string;
    run: () => void;
  }
  const DEBOUNCE_MS = 120;

  let dialog: HTMLDialogElement;
  let text = $state('');
  let activeIndex = $state(0);
  let metrics = $state<string[]>([]);
  let dashboards = $state<{ uid: string; title: string }[]>([]);

  const builtIn: Command[] = [
    ...[...PAGES, ...shortcuts()].map(({ name, path }) => ({
      name,
      kind: 'page',
      run: () => navigate(path),
    })),
    { name: 'Browse metrics', kind: 'page', run: () => navigate('explore/metrics') },
    { name: 'Where are my samples?', kind: 'page', run: () => navigate('tenants/rejections') },
    ...(session.caller?.operates
      ? [{ name: 'Audit log', kind: 'page', run: () => navigate('tenants/audit') }]
      : []),
    { name: 'Alert history', kind: 'page', run: () => navigate('alerts/history') },
    { name: 'Receivers', kind: 'page', run: () => navigate('alerts/receivers') },
    { name: 'Silences', kind: 'page', run: () => navigate('alerts/silences') },
    { name: 'Import a Grafana dashboard', kind: 'action', run: () => navigate('dashboards/import') },
    {
      name: 'Toggle light or dark theme',
      kind: 'action',
      run: () => selectTheme(isDark() ? 'light' : 'dark'),
    },
  ];
  const all = $derived([
    ...builtIn,
    ...dashboards.map(({ uid, title }) => ({
      name: title,
      kind: 'dashboard',
      run: () => navigate(`dashboards/${encodeURIComponent(uid)}`),
    })),
  ]);
  const results = $derived.by(() => {
    const matching = all.filter(({ name }) => matchesFilter(name, text));
    const metricCommands = metrics.map((name) => ({
      name,
      kind: 'metric',
      run: () => navigate('explore', { q: selector(name) }),
    }));
    return [...matching, ...metricCommands].slice(0, 40);
  });

  $effect(() => {
    dialog.showModal();
    if (!hasScope('read')) return;
    get<DashboardList>('api/v1/dashboards').then(
      ({ data }) => (dashboards = data.dashboards),
      () => {},
    );
  });

  $effect(() => {
    const term = text.trim();
    activeIndex = 0;
    if (term.length < 2 || !hasScope('read')) {
      metrics = [];
      return;
    }
    const controller = new AbortController();
    const timer = setTimeout(() => {
      search('metric_names', term, {}, controller.signal).then(
        (names) => (metrics = names.slice(0, 20)),
        () => {},
      );
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  });

  function handleKeydown(event: KeyboardEvent): void {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) {
      event.preventDefault();
      activeIndex = (activeIndex + step + results.length) % Math.max(1, results.length);
      document.getElementById(`choice-${activeIndex}`)?.scrollIntoView({ block: 'nearest' });
    } else if (event.key === 'Enter') {
      event.preventDefault();
      execute(results[activeIndex]);
    }
  }

  function execute(command: Command | undefined): void {
    if (!command) return;
    dialog.close();
    command.run();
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
    onkeydown={handleKeydown}
    placeholder="Page, dashboard or metric"
    role="combobox"
    aria-label="Page, dashboard or metric"
    aria-expanded="true"
    aria-controls="choices"
    aria-activedescendant={results.length ? `choice-${activeIndex}` : undefined}
  />
  <div id="choices" role="listbox" aria-label="Search results">
    {#each results as command, index (`${command.kind} ${command.name} ${index}`)}
      <!-- svelte-ignore a11y_click_events_have_key_events (the input above handles the keyboard) -->
      <div
        id="choice-{index}"
        class="choice"
        role="option"
        tabindex="-1"
        aria-selected={index === activeIndex}
        onclick={() => execute(command)}
      >
        <span>{command.name}</span><span class="quiet">{command.kind}</span>
      </div>
    {/each}
  </div>
  {#if !results.length}<p class="quiet">No results.</p>{/if}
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
