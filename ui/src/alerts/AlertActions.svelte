<!-- The buttons of an alert, with their dialogs. -->
<script lang="ts">
  import BellOff from '@lucide/svelte/icons/bell-off';
  import HandHelping from '@lucide/svelte/icons/hand-helping';
  import { post } from '../api/client';
  import type { Labels } from '../charts/series';
  import { Action } from '../components/action.svelte';
  import Notice from '../components/Notice.svelte';
  import LinksDialog from '../links/LinksDialog.svelte';
  import { sloLink } from '../services/slos';
  import { hasScope } from '../session.svelte';
  import AcknowledgeDialog from './AcknowledgeDialog.svelte';
  import type { AlertState, RuleName } from './alerts';
  import ExplainDialog from './ExplainDialog.svelte';
  import { fingerprintOf } from './link';
  import SilenceDialog from './SilenceDialog.svelte';

  interface Props {
    labels: Labels;
    state: AlertState;
    activeAt: string | null;
    /** Returns the alert's own rule. Without it, the alert cannot be explained. */
    findRule?: () => Promise<RuleName | undefined>;
    isAcknowledged: boolean;
    isSmall?: boolean;
    /** Called when the alert may have changed. */
    onchange: () => void;
  }
  let {
    labels,
    state: alertState,
    activeAt,
    findRule,
    isAcknowledged,
    isSmall = false,
    onchange,
  }: Props = $props();

  /** The links of an alert begin this many seconds before it. */
  const LEAD_SECONDS = 900;

  let dialog = $state<'silence' | 'acknowledge' | 'links'>();
  let explained = $state.raw<RuleName>();
  const small = $derived(isSmall);
  const undoing = new Action();

  async function unacknowledge(): Promise<void> {
    await post('api/v1/alerts/unacknowledge', { fingerprint: fingerprintOf(labels) });
    onchange();
  }

  function close(): void {
    dialog = undefined;
    onchange();
  }
</script>

{#if labels.sloth_service && labels.sloth_slo}
  <a
    class={['button', { small }]}
    href={sloLink({ service: labels.sloth_service, name: labels.sloth_slo }, { from: 'now-6h' })}
  >
    SLO
  </a>
{/if}
<button class={{ small }} onclick={() => (dialog = 'links')}>Links</button>
{#if findRule}<button class={{ small }} onclick={async () => (explained = await findRule())}>
    Explain
  </button>{/if}
{#if hasScope('rules')}
  {#if isAcknowledged}
    <button class={{ small }} onclick={() => undoing.run(unacknowledge)}>Unacknowledge</button>
  {:else if alertState !== 'pending' && alertState !== 'resolved'}
    <button class={{ small }} onclick={() => (dialog = 'acknowledge')}>
      <HandHelping size={14} /> Acknowledge
    </button>
  {/if}
  <button class={{ small }} onclick={() => (dialog = 'silence')}><BellOff size={14} /> Silence</button>
{/if}

{#if undoing.error}<Notice kind="bad">{undoing.error.message}</Notice>{/if}

{#if dialog === 'silence'}<SilenceDialog {labels} onclose={close} />
{:else if dialog === 'acknowledge'}<AcknowledgeDialog {labels} onclose={close} />
{:else if dialog === 'links'}
  {const end = Date.now() / 1000}
  <LinksDialog
    title="Links"
    {labels}
    range={{ start: (activeAt ? Date.parse(activeAt) / 1000 : end) - LEAD_SECONDS, end }}
    onclose={() => (dialog = undefined)}
  />
{/if}
{#if explained}<ExplainDialog rule={explained} onclose={() => (explained = undefined)} />{/if}
