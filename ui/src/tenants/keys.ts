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

  const left =
    hours < 48 ? formatCount(Math.ceil(hours), 'hour') : formatCount(Math.round(hours / 24), 'day');
  return { isExpired: false, text: `expires in ${left}` };
}
