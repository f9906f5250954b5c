<!-- Imports Grafana dashboards and lists their unsupported features before they are saved. -->
<script lang="ts">
  import Upload from '@lucide/svelte/icons/upload';
  import type { CheckedDashboard, DashboardVersion } from '#api';
  import { Action } from '../components/action.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime } from '../time.svelte';
  import { guardChanges } from '../unsaved';
  import Conflict from './Conflict.svelte';
  import { checkFile, conflictOf, importCopy, importFile } from './model/api';

  interface ImportItem {
    name: string;
    file: Blob;
    report?: CheckedDashboard;
    action: Action;
    /** The stored version of a dashboard with the same uid. */
    conflict?: DashboardVersion;
    /** Set once the dashboard is saved. */
    uid?: string;
  }

  let imports = $state<ImportItem[]>([]);
  let text = $state('');
  let isDragOver = $state(false);
  const loading = new Action();

  $effect(() => guardChanges(() => Boolean(text.trim())));

  async function check(name: string, file: Blob): Promise<boolean> {
    imports.push({ name, file, action: new Action() });
    const item = imports.at(-1)!;
    return item.action.run(async () => (item.report = await checkFile(file)));
  }

  async function loadPasted(): Promise<void> {
    const pasted = text;
    if ((await check('Pasted', new Blob([pasted]))) && text === pasted) text = '';
  }

  async function importFiles(files: FileList | null | undefined): Promise<void> {
    for (const file of [...(files ?? [])]) await check(file.name, file);
  }

  const save = (item: ImportItem, basedOn = 0) =>
    item.action.run(async () => {
      try {
        item.uid = (await importFile(item.file, basedOn)).uid;
      } catch (error) {
        item.conflict = await conflictOf(error, item.report?.uid ?? '', basedOn);
      }
    });

  const saveCopy = (item: ImportItem) =>
    item.action.run(async () => (item.uid = (await importCopy(item.file)).uid));
</script>

<div class="stack">
  <h1>Import from Grafana</h1>
  <p class="quiet">Export the dashboard from Grafana as JSON, or download one from grafana.com.</p>
  <label
    class={['card drop', { over: isDragOver }]}
    ondragover={(event) => (event.preventDefault(), (isDragOver = true))}
    ondragleave={() => (isDragOver = false)}
    ondrop={(event) => (
      event.preventDefault(),
      (isDragOver = false),
      void importFiles(event.dataTransfer?.files)
    )}
  >
    <Upload size={22} />
    Drop files here or click to browse
    <input
      type="file"
      accept=".json,application/json"
      multiple
      onchange={(event) => importFiles(event.currentTarget.files)}
    />
  </label>
  <details>
    <summary>Paste JSON instead</summary>
    <div class="stack paste">
      <textarea class="mono" rows="8" aria-label="Dashboard JSON" bind:value={text}></textarea>
      <div>
        <button disabled={!text.trim()} onclick={() => loading.run(loadPasted)}> Load </button>
      </div>
    </div>
  </details>
  {#each imports as item, index (index)}
    <section class="card stack imported" aria-label={item.report?.title ?? item.name}>
      {#if item.report}
        <div class="row spread">
          <h2>{item.report.title} <span class="quiet">{item.report.panels} panels</span></h2>
          {#if item.uid}<a class="button primary" href={link(`dashboards/${encodeURIComponent(item.uid)}`)}>
              Open
            </a>
          {:else if !item.conflict}<button
              class="primary"
              disabled={!hasScope('rules')}
              onclick={() => save(item)}
            >
              Save
            </button>{/if}
        </div>
        {#if item.conflict && !item.uid}
          {const { version, time, by } = $derived(item.conflict)}
          <Conflict oncopy={() => saveCopy(item)} onoverwrite={() => save(item, version)}>
            A dashboard with the same uid exists. {by} saved it at {localTime(Date.parse(time) / 1000)}.
          </Conflict>
        {/if}
        {#if item.report.issues.length}
          <p>
            This dashboard differs from Grafana in the following ways. The file is stored unchanged, so
            exports keep everything.
          </p>
          <ul>
            {#each item.report.issues as { message, locations, count } (message)}
              <li>
                {message}
                <div class="quiet">
                  In: {locations.join(', ')}{count > locations.length
                    ? ` and ${count - locations.length} more`
                    : ''}
                </div>
              </li>
            {/each}
          </ul>
        {:else}<p>Saturn supports all panels, queries and options of this dashboard.</p>{/if}
      {:else}<h2>{item.name}</h2>
        {#if !item.action.error}<Loading />{/if}{/if}
      {#if item.action.error}<Notice kind="bad">{item.action.error.message}</Notice>{/if}
    </section>
  {/each}
</div>

<style>
  .drop {
    display: flex;
    flex-direction: column;
    align-items: center;
    gap: 8px;
    padding: 30px;
    border-style: dashed;
    border-color: var(--strong-line);
    text-align: center;
  }
  .over {
    border-color: var(--accent);
    background: var(--accent-ground);
  }
  .paste {
    margin-top: 8px;
  }
  .imported {
    padding: 14px;
  }
  ul {
    margin: 0;
    padding-left: 20px;
    overflow-wrap: anywhere;
  }
</style>
