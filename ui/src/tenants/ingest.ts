/** Reads and replaces the tenant's ingest settings. Their text is their tag. */
import { get } from '../api/client';
import type { Tagged } from '../api/conditional';
import { currentTenant } from '../session.svelte';
import { postWithConsent } from './expiry';

export interface IngestChange {
  before: string;
  after: string;
}

const path = () => `api/v1/admin/ingest/${encodeURIComponent(currentTenant())}`;

export async function readIngest(): Promise<Tagged> {
  const text = (await get<string>(path())).data;
  return { text, tag: text };
}

/** Returns false if samples would expire, and the user does not consent. */
export async function writeIngest(text: string, expected = ''): Promise<boolean> {
  const change = { ...(text ? { text } : { reset: 'true' }), expect_text: expected };
  return (await postWithConsent<string>(path(), change)) !== undefined;
}
