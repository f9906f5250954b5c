<!-- Silences tab: lists, creates and expires silences. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import { describeError, sendJson } from '../api/client';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime } from '../time.svelte';
  import { formatMatcher, fetchSilences } from './alerts';
  import SilenceByLabels from './SilenceByLabels.svelte';

  let reloadCount = $state(0);
  let errorMessage = $state('');
  let isCreating = $state(false);
  const ORDER = { active: 0, pending: 1, expired: 2 };
  const request = $derived.by(() => {
    void reloadCount;
    return fetchSilences().then((all) =>
      all.sort(
        (a, b) => ORDER[a.status.state] - ORDER[b.status.state] || b.startsAt.localeCompare(a.startsAt),
      ),
    );
  });

  async function expire(id: string): Promise<void> {
    try {
      await sendJson('DELETE', `api/v2/silence/${id}`);
      reloadCount += 1;
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
  const formatMinute = (time: string) => localTime(Date.parse(time) / 1000).slice(0, 16);
</script>

{#if errorMessage}<Notice kind="bad">{errorMessage}</Notice>{/if}
{#if hasScope('rules')}<div>
    <button onclick={() => (isCreating = true)}><Plus size={16} /> New silence</button>
  </div>{/if}
{#await request}
  <Loading />
{:then all}
  {#if all.length}
    <ScrollArea label="Silences" isCard>
      <table>
        <thead>
          <tr>
            <th>State</th><th>Matchers</th><th>Comment and author</th><th>Start</th><th>End</th><th>
              <span class="hidden">Actions</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {#each all as { id, status, matchers, comment, createdBy, startsAt, endsAt } (id)}
            <tr>
              <td><span class="tag {status.state === 'active' ? 'accent' : ''}">{status.state}</span></td>
              <td class="mono">{matchers.map(formatMatcher).join(', ')}</td>
              <td>
                {comment}
                <div class="quiet">{createdBy}</div>
              </td>
              <td>{formatMinute(startsAt)}</td>
              <td>{formatMinute(endsAt)}</td>
              <td>
                {#if status.state !== 'expired' && hasScope('rules')}<button
                    class="small"
                    onclick={() => expire(id)}
                  >
                    Expire
                  </button>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </ScrollArea>
  {:else}<Notice>No silences. To create one, click Silence next to an alert.</Notice>{/if}
{:catch error}
  <Notice kind="bad">{describeError(error)}</Notice>
{/await}
{#if isCreating}<SilenceByLabels onclose={() => ((isCreating = false), (reloadCount += 1))} />{/if}
