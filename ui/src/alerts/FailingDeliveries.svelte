<!-- Shows the failing notifications of the tenant, wherever its alerts are. -->
<script lang="ts">
  import type { DeliveryFailure } from '#api';
  import { poll } from '../time.svelte';
  import { fetchNotificationStatus } from './alerts';
  import FailureNotices from './FailureNotices.svelte';

  const POLL_INTERVAL_MS = 10_000;
  let failures = $state.raw<DeliveryFailure[]>([]);

  // The alerts beside this component come from the same source, and report its errors.
  const refresh = () =>
    fetchNotificationStatus().then(
      ({ data }) => (failures = data.failures),
      () => {},
    );

  $effect(() => {
    void refresh();
    return poll(refresh, POLL_INTERVAL_MS);
  });
</script>

<FailureNotices {failures} />
