/** Rejected writes, as the API reports them. */

export interface Rejection {
  /** `null` if the credentials are unknown, or do not determine a tenant. */
  tenant: string | null;
  sender: string;
  keyName: string | null;
  reason: string;
  remedy: string;
  requests: number;
  /** Zero if the requests were rejected as a whole. */
  samples: number;
  firstMs: number;
  lastMs: number;
  address: string;
  examples: { series: string | null; error: string }[];
}

export interface RejectionsReport {
  rejections: Rejection[];
}

/** Whether senders keep the samples, and send them again. */
export const isRetried = ({ reason }: Rejection): boolean => reason === 'unavailable';

/** The tab on which an operator can apply the remedy. */
export function remedyTab({ reason }: Rejection): { path: string; name: string } | undefined {
  if (reason.startsWith('key_') || ['permission_denied', 'tenants_max'].includes(reason))
    return { path: 'tenants/keys', name: 'API keys' };
  if (reason.endsWith('_max')) return { path: 'tenants/limits', name: 'Limits' };
  return undefined;
}
