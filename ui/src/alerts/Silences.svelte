<!-- Silences tab: lists, creates, changes and expires silences. The parameter `new` opens the form with its matchers. -->
<script lang="ts">
  import Plus from '@lucide/svelte/icons/plus';
  import type { GettableSilence } from '#api';
  import { describeError } from '../api/client';
  import { Action } from '../components/action.svelte';
  import Loading from '../components/Loading.svelte';
  import Notice from '../components/Notice.svelte';
  import ScrollArea from '../components/ScrollArea.svelte';
  import { link, route } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime } from '../time.svelte';
  import { expireSilence, fetchSilences } from './alerts';
  import { formatMatchers } from './matchers';
  import SilenceDialog from './SilenceDialog.svelte';

  let reloadCount = $state(0);
  const expiry = new Action();
  let isCreating = $state(false);
  let edited = $state.raw<GettableSilence>();
  const linkedMatchers = $derived(route.query.get('new') ?? undefined);
  const ORDER = { active: 0, pending: 1, expired: 2 };
  const request = $derived.by(() => {
    void reloadCount;
    return fetchSilences().then((all) =>
      all.sort(
        (a, b) => ORDER[a.status.state] - ORDER[b.status.state] || b.startsAt.localeCompare(a.startsAt),
      ),
    );
  });

  const expire = (id: string) => expiry.run(() => expireSilence(id).then(() => (reloadCount += 1)));

  function closeDialog(): void {
    isCreating = false;
    edited = undefined;
    reloadCount += 1;
    if (linkedMatchers !== undefined) location.replace(link('alerts/silences'));
  }

  const formatMinute = (time: string) => localTime(Date.parse(time) / 1000).slice(0, 16);
</script>

{#if expiry.error}<Notice kind="bad">{expiry.error.message}</Notice>{/if}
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
          {#each all as silence (silence.id)}
            {const { id, status, matchers, comment, createdBy, startsAt, endsAt } = $derived(silence)}
            <tr>
              <td><span class="tag {status.state === 'active' ? 'accent' : ''}">{status.state}</span></td>
              <td class="mono">{formatMatchers(matchers)}</td>
              <td>
                {comment}
                <div class="quiet">{createdBy}</div>
              </td>
              <td>{formatMinute(startsAt)}</td>
              <td>{formatMinute(endsAt)}</td>
              <td>
                {#if status.state !== 'expired' && hasScope('rules')}
                  <div class="row">
                    <button class="small" onclick={() => (edited = silence)}>Edit</button>
                    <button class="small" onclick={() => expire(id)}>Expire</button>
                  </div>
                {/if}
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
{#if isCreating || edited || linkedMatchers !== undefined}
  <SilenceDialog text={linkedMatchers} silence={edited} onclose={closeDialog} />
{/if}
