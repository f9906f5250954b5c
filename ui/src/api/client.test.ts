import { afterEach, expect, test, vi } from 'vitest';
import { get, post } from './client';

vi.mock('../session.svelte', () => ({
  apiUrl: (path: string) => new URL(path, 'http://saturn/'),
  currentTenant: () => 'shop',
  queryScope: () => ({ tenants: 'shop', isGlobal: false }),
  session: {},
  showsOwnQueries: () => true,
}));
vi.mock('../sign-in.svelte', () => ({ checkSession: () => {} }));

afterEach(() => vi.unstubAllGlobals());

test('reads ask for partial results and return their warning, but changes do not', async () => {
  const sent: string[] = [];
  vi.stubGlobal('fetch', async (url: URL, { body }: RequestInit) => {
    sent.push(`${url.pathname}${url.search} ${body ?? ''}`.trim());
    const text = JSON.stringify({ data: [], warnings: ['incomplete result'] });
    return new Response(text, { headers: { 'Cache-Control': 'no-store' } });
  });

  const response = await post('api/v1/query', { query: 'up' });
  await get('api/v1/alerts');
  await get('api/v1/status/ring');
  await post('api/v1/annotations', { text: 'deployed' });

  expect(response).toMatchObject({ warnings: ['incomplete result'], isIncomplete: true });
  expect(sent).toEqual([
    '/api/v1/query query=up&partial_response=true',
    '/api/v1/alerts?partial_response=true',
    '/api/v1/status/ring',
    '/api/v1/annotations text=deployed',
  ]);
});
