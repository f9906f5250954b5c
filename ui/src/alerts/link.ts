/** Links to the page of an alert. */
import type { Labels } from '../charts/series';
import { link, type QueryParameters } from '../router.svelte';

/** Returns Alertmanager's fingerprint of a label set: FNV-1a over the sorted names and values. */
export function fingerprintOf(labels: Labels): string {
  const encoder = new TextEncoder();
  let hash = 0xcbf29ce484222325n;
  for (const name of Object.keys(labels).sort()) {
    for (const byte of [...encoder.encode(name), 0xff, ...encoder.encode(labels[name]), 0xff])
      hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  }
  return hash.toString(16).padStart(16, '0');
}

export function alertLink(labels: Labels, query: QueryParameters = {}): string {
  return link(`alerts/alert/${fingerprintOf(labels)}`, query);
}
