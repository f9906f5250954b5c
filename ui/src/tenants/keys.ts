/** Lists the API keys, and finds those that expire soon. */
import type { KeyReport, RingReport } from '#api';
import { get } from '../api/client';
import { formatCount } from './format';

const KEYS = 'api/v1/admin/keys';
const HOUR_MS = 3_600_000;
const WARNING_HOURS = 14 * 24;

/** Returns the keys with their last use on any node. Each node knows only its own. */
export async function fetchKeys(): Promise<{ keys: KeyReport[]; missingNodes: string[] }> {
  const [{ data: all }, ring] = await Promise.all([
    get<KeyReport[]>(KEYS),
    get<RingReport>('api/v1/status/ring'),
  ]);
  const keys = new Map(all.map((key) => [key.id, key]));
  const missingNodes: string[] = [];

  async function addUses({ id: node, state }: RingReport['members'][number]): Promise<void> {
    const seen = state === 'down' ? undefined : await get<KeyReport[]>(KEYS, { node }).catch(() => undefined);
    if (!seen) missingNodes.push(node);

    for (const { id, lastUsed } of seen?.data ?? []) {
      const key = keys.get(id);
      if (key && lastUsed && lastUsed > (key.lastUsed ?? '')) key.lastUsed = lastUsed;
    }
  }
  if (ring.data.members.length > 1) await Promise.all(ring.data.members.map(addUses));
  return { keys: all, missingNodes: missingNodes.sort() };
}

/** Returns a warning if the key has expired, or will within 14 days. */
export function expiryWarning(
  { expires }: Pick<KeyReport, 'expires'>,
  nowMs = Date.now(),
): { isExpired: boolean; text: string } | undefined {
  if (!expires) return undefined;
  const hours = (Date.parse(expires) - nowMs) / HOUR_MS;
  if (hours >= WARNING_HOURS) return undefined;
  if (hours <= 0) return { isExpired: true, text: 'expired' };

  const minutes = Math.ceil(hours * 60);
  if (minutes < 60) return { isExpired: false, text: `expires in ${formatCount(minutes, 'minute')}` };
  const left =
    hours < 48 ? formatCount(Math.round(hours), 'hour') : formatCount(Math.round(hours / 24), 'day');
  return { isExpired: false, text: `expires in ${left}` };
}

/** The question before a revocation. `caller` is the name under which the user is signed in. */
export function revocationQuestion(key: KeyReport, all: KeyReport[], caller?: string | null): string {
  const operates = (one: KeyReport) =>
    one.scopes.includes('admin') && !one.tenants && !expiryWarning(one)?.isExpired;
  const sentences = [
    `Revoke the API key ${key.name}? Requests that use it will be rejected. This cannot be undone.`,
    caller === `key ${key.id}` && 'You are signed in with this key, and will be signed out.',
    operates(key) &&
      all.filter(operates).length === 1 &&
      'No other key can manage keys. You may need the cluster secret to create one.',
  ];
  return sentences.filter(Boolean).join('\n');
}
