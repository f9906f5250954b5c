<!-- Who is notified of an alert, and which silences and acknowledgements prevent that. -->
<script lang="ts">
  import type { AlertDetails, GettableSilence } from '#api';
  import { Action } from '../components/action.svelte';
  import Notice from '../components/Notice.svelte';
  import { hasScope } from '../session.svelte';
  import { localTime, timeAgo } from '../time.svelte';
  import { expireSilence } from './alerts';
  import { formatMatchers } from './matchers';
  import SilenceDialog from './SilenceDialog.svelte';

  let { alert, onchange }: { alert: AlertDetails; onchange: () => void } = $props();

  let edited = $state.raw<GettableSilence>();
  const expiry = new Action();
  const lastDelivery = $derived(alert.lastDelivery);
  const formatMinute = (time: string) => localTime(Date.parse(time) / 1000).slice(0, 16);

  function whyUnsent({ state, rule }: AlertDetails): string {
    if (rule?.shadow) return 'The rule is in shadow mode, and sends no alerts.';
    if (state === 'pending') return 'Nobody is notified until the alert fires.';
    if (state === 'resolved') return 'The alert has resolved.';
    return 'The built-in Alertmanager does not have this alert. It is on its way, goes to an external Alertmanager, or is dropped by relabeling.';
  }

  const expire = ({ id }: GettableSilence) => expiry.run(() => expireSilence(id).then(onchange));
</script>

<section class="card stack" aria-label="Notifications">
  <h2>Notifications</h2>
  {#if alert.receivers}
    <div class="row">
      Receivers: {#each new Set(alert.receivers) as name (name)}<span class="tag accent">{name}</span>{/each}
    </div>
  {:else}<p>{whyUnsent(alert)}</p>{/if}
  {#if lastDelivery}<p>Last delivered {timeAgo(lastDelivery.time)} to {lastDelivery.detail}.</p>
  {:else if alert.receivers}<p>No notification of this alert has been delivered in the last week.</p>{/if}
  {#if alert.state === 'inhibited'}<p>Another alert inhibits this one.</p>{/if}
  {#if alert.state === 'muted'}<p>A time interval of its route mutes this alert.</p>{/if}
  {#if alert.acknowledgement}
    {const { by, until, comment } = $derived(alert.acknowledgement)}
    <p>Acknowledged by <b>{by}</b> until {formatMinute(until)}{comment ? `: ${comment}` : '.'}</p>
  {/if}
  {#each alert.silences as silence (silence.id)}
    <div class="row">
      <p>
        Silenced by <b>{silence.createdBy}</b> until {formatMinute(silence.endsAt)}: {silence.comment}
        <span class="mono quiet">{formatMatchers(silence.matchers)}</span>
      </p>
      {#if hasScope('rules')}
        <button class="small" onclick={() => (edited = silence)}>Edit</button>
        <button class="small" onclick={() => expire(silence)}>Expire</button>
      {/if}
    </div>
  {/each}
  {#if expiry.error}<Notice kind="bad">{expiry.error.message}</Notice>{/if}
</section>
{#if edited}<SilenceDialog silence={edited} onclose={() => ((edited = undefined), onchange())} />{/if}

<style>
  section {
    padding: 12px;
    overflow-wrap: anywhere;
  }
</style>
