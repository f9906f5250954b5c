<!-- Imports Grafana dashboards and lists their unsupported features before they are saved. -->
<script lang="ts">
  import Upload from '@lucide/svelte/icons/upload';
  import { describeError } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { saveDashboard } from './model/api';
  import { allPanels, type DashboardJson, type CompatibilityIssue, parseDashboard } from './model/grafana';
  import { checkCompatibility } from './model/compatibility';
  import { decodeText } from './model/text';

  interface ImportItem {
    name: string;
    dashboard?: DashboardJson;
    issues: CompatibilityIssue[];
    errorMessage: string;
    uid: string;
  }
  let imports = $state.raw<ImportItem[]>([]);
  let text = $state('');
  let isDragOver = $state(false);

  function parseImport(name: string, content: string | Uint8Array): ImportItem {
    try {
      const dashboard = parseDashboard(typeof content === 'string' ? content : decodeText(content));
      return { name, dashboard, issues: checkCompatibility(dashboard), errorMessage: '', uid: '' };
    } catch (error) {
      return { name, issues: [], errorMessage: describeError(error), uid: '' };
    }
  }
  async function importFiles(files: FileList | null | undefined): Promise<void> {
    const parsed = [...(files ?? [])].map(async (file) =>
      parseImport(file.name, new Uint8Array(await file.arrayBuffer())),
    );
    imports = [...imports, ...(await Promise.all(parsed))];
  }
  function updateItem(old: ImportItem, change: Partial<ImportItem>): void {
    imports = imports.map((item) => (item === old ? { ...item, ...change } : item));
  }
  async function saveImport(item: ImportItem): Promise<void> {
    if (!item.dashboard) return;
    try {
      // The id and version belong to the Grafana server that exported the dashboard.
      const { id: _, version: __, ...dashboard } = item.dashboard;
      updateItem(item, { uid: (await saveDashboard(dashboard)).uid, errorMessage: '' });
    } catch (error) {
      updateItem(item, { errorMessage: describeError(error) });
    }
  }
  /** Groups issues by message, so that an issue shared by many panels takes one line. */
  function groupByMessage(issues: CompatibilityIssue[]): [string, string[]][] {
    const groups = new Map<string, string[]>();
    for (const { location, message } of issues)
      groups.set(message, [...(groups.get(message) ?? []), location]);
    return [...groups];
  }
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
        <button
          disabled={!text.trim()}
          onclick={() => ((imports = [...imports, parseImport('Pasted', text)]), (text = ''))}
        >
          Load
        </button>
      </div>
    </div>
  </details>
  {#each imports as item, index (index)}
    <section class="card stack imported" aria-label={item.dashboard?.title ?? item.name}>
      {#if item.dashboard}
        {const panels = $derived(allPanels(item.dashboard).filter(({ type }) => type !== 'row').length)}
        <div class="row spread">
          <h2>{item.dashboard.title} <span class="quiet">{panels} panels</span></h2>
          {#if item.uid}<a class="button primary" href={link(`dashboards/${encodeURIComponent(item.uid)}`)}>
              Open
            </a>
          {:else}<button class="primary" disabled={!hasScope('rules')} onclick={() => saveImport(item)}>
              Save
            </button>{/if}
        </div>
        {#if item.issues.length}
          <p>
            The features below are not supported. They stay in the dashboard JSON and are included in exports.
          </p>
          <ul>
            {#each groupByMessage(item.issues) as [message, locations] (message)}
              <li>
                {message}
                <span class="quiet">
                  {locations.slice(0, 5).join(', ')}{locations.length > 5
                    ? ` and ${locations.length - 5} more`
                    : ''}
                </span>
              </li>
            {/each}
          </ul>
        {:else}<p>All features of this dashboard are supported.</p>{/if}
      {:else}<h2>{item.name}</h2>{/if}
      {#if item.errorMessage}<Notice kind="bad">{item.errorMessage}</Notice>{/if}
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
  }
</style>
