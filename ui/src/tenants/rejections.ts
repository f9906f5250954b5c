/** Rejected writes, as the API reports them. */
import type { RejectionReport } from '#api';

/** Whether senders keep the samples, and send them again. */
export const isRetried = ({ reason }: RejectionReport): boolean => reason === 'unavailable';

/** The tab on which an operator can apply the remedy. */
export function remedyTab({
  reason,
}: RejectionReport): { path: string; name: string; setting?: string } | undefined {
  if (reason.startsWith('key_') || ['permission_denied', 'tenants_max'].includes(reason))
    return { path: 'tenants/keys', name: 'API keys' };
  if (reason.endsWith('_max')) return { path: 'tenants/limits', name: 'Limits', setting: reason };
  return undefined;
}
