<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import { reason, sendJson } from '../api/client';
  import Notice from '../components/Notice.svelte';
  import Wide from '../components/ScrollArea.svelte';
  import { may } from '../session.svelte';
  import { localTime } from '../time.svelte';
  import { matcherText, silences } from './alerts';
  import SilenceByLabels from './SilenceByLabels.svelte';

  let round = $state(0);
  let mistake = $state('');
  let isMaking = $state(false);
  const ORDER = { active: 0, pending: 1, expired: 2 };
  const found = $derived.by(() => {
    void round;
    return silences().then((all) =>
      all.sort(
        (a, b) => ORDER[a.status.state] - ORDER[b.status.state] || b.startsAt.localeCompare(a.startsAt),
      ),
    );
  });

  async function end(id: string): Promise<void> {
    try {
      await sendJson('DELETE', `api/v2/silence/${id}`);
      round += 1;
    } catch (error) {
      mistake = reason(error);
    }
  }
  const clock = (time: string) => localTime(Date.parse(time) / 1000).slice(0, 16);
</script>

{#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
{#if may('rules')}<div>
    <button onclick={() => (isMaking = true)}><Plus size={16} /> New silence</button>
  </div>{/if}
{#await found}
  <p class="quiet">…</p>
{:then all}
  {#if all.length}
    <Wide label="Silences" isCard>
      <table>
        <thead>
          <tr>
            <th>State</th><th>Alerts with</th><th>Why, and who</th><th>From</th><th>Until</th><th>
              <span class="hidden">Actions</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {#each all as { id, status, matchers, comment, createdBy, startsAt, endsAt } (id)}
            <tr>
              <td><span class="tag {status.state === 'active' ? 'accent' : ''}">{status.state}</span></td>
              <td class="mono">{matchers.map(matcherText).join(', ')}</td>
              <td>
                {comment}
                <div class="quiet">{createdBy}</div>
              </td>
              <td>{clock(startsAt)}</td>
              <td>{clock(endsAt)}</td>
              <td>
                {#if status.state !== 'expired' && may('rules')}<button class="small" onclick={() => end(id)}>
                    End
                  </button>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Wide>
  {:else}<Notice>Nothing is silenced. The button Silence beside an alert does that.</Notice>{/if}
{:catch error}
  <Notice kind="bad">{reason(error)}</Notice>
{/await}
{#if isMaking}<SilenceByLabels onclose={() => ((isMaking = false), (round += 1))} />{/if}
