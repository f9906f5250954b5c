<!-- Takes dashboards from Grafana, and names what it does not understand before they are saved. -->
<script lang="ts">
  import Upload from '@lucide/svelte/icons/upload';
  import { reason } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import { link } from '../router.svelte';
  import { may } from '../session.svelte';
  import { save } from './model/api';
  import { allPanels, type BoardJson, type Finding, parseBoard } from './model/grafana';
  import { report } from './model/compatibility';

  interface Taken {
    name: string;
    board?: BoardJson;
    findings: Finding[];
    mistake: string;
    uid: string;
  }
  let taken = $state.raw<Taken[]>([]);
  let text = $state('');
  let isOver = $state(false);

  function take(name: string, text: string): Taken {
    try {
      const board = parseBoard(text);
      return { name, board, findings: report(board), mistake: '', uid: '' };
    } catch (error) {
      return { name, findings: [], mistake: reason(error), uid: '' };
    }
  }
  async function takeFiles(files: FileList | null | undefined): Promise<void> {
    const read = [...(files ?? [])].map(async (file) => take(file.name, await file.text()));
    taken = [...taken, ...(await Promise.all(read))];
  }
  function replace(old: Taken, change: Partial<Taken>): void {
    taken = taken.map((one) => (one === old ? { ...one, ...change } : one));
  }
  async function keep(one: Taken): Promise<void> {
    if (!one.board) return;
    try {
      // Numbers and versions are those of the other server.
      const { id: _, version: __, ...board } = one.board;
      replace(one, { uid: (await save(board)).uid, mistake: '' });
    } catch (error) {
      replace(one, { mistake: reason(error) });
    }
  }
  /** The same finding of many panels is one line. */
  function lines(findings: Finding[]): [string, string[]][] {
    const lines = new Map<string, string[]>();
    for (const { where, what } of findings) lines.set(what, [...(lines.get(what) ?? []), where]);
    return [...lines];
  }
</script>

<div class="stack">
  <h1>Import from Grafana</h1>
  <p class="quiet">In Grafana, choose Export and “JSON model”. Dashboards of grafana.com work, too.</p>
  <label
    class={['card drop', { over: isOver }]}
    ondragover={(event) => (event.preventDefault(), (isOver = true))}
    ondragleave={() => (isOver = false)}
    ondrop={(event) => (event.preventDefault(), (isOver = false), void takeFiles(event.dataTransfer?.files))}
  >
    <Upload size={22} />
    Drop files here, or choose them
    <input
      type="file"
      accept=".json,application/json"
      multiple
      onchange={(event) => takeFiles(event.currentTarget.files)}
    />
  </label>
  <details>
    <summary>Paste the text instead</summary>
    <div class="stack paste">
      <textarea class="mono" rows="8" aria-label="JSON of the dashboard" bind:value={text}></textarea>
      <div>
        <button
          disabled={!text.trim()}
          onclick={() => ((taken = [...taken, take('Pasted', text)]), (text = ''))}
        >
          Look at it
        </button>
      </div>
    </div>
  </details>
  {#each taken as one, index (index)}
    <section class="card stack taken" aria-label={one.board?.title ?? one.name}>
      {#if one.board}
        {const panels = $derived(allPanels(one.board).filter(({ type }) => type !== 'row').length)}
        <div class="row spread">
          <h2>{one.board.title} <span class="quiet">{panels} panels</span></h2>
          {#if one.uid}<a class="button primary" href={link(`dashboards/${encodeURIComponent(one.uid)}`)}>
              Open it
            </a>
          {:else}<button class="primary" disabled={!may('rules')} onclick={() => keep(one)}>Save</button>{/if}
        </div>
        {#if one.findings.length}
          <p>
            Everything else is drawn as in Grafana. What is not understood stays in the dashboard, and goes
            back with it.
          </p>
          <ul>
            {#each lines(one.findings) as [what, where] (what)}
              <li>
                {what}
                <span class="quiet">
                  {where.slice(0, 5).join(', ')}{where.length > 5 ? ` and ${where.length - 5} more` : ''}
                </span>
              </li>
            {/each}
          </ul>
        {:else}<p>Saturn understands everything in it.</p>{/if}
      {:else}<h2>{one.name}</h2>{/if}
      {#if one.mistake}<Notice kind="bad">{one.mistake}</Notice>{/if}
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
  .taken {
    padding: 14px;
  }
  ul {
    margin: 0;
    padding-left: 20px;
  }
</style>
