/** Servers around Saturn for the end-to-end tests: a webhook, a reverse proxy and OpenID providers. They end with the test. */
import { generateKeyPairSync, sign } from 'node:crypto';
import { createServer, request, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';
import { onTestFinished } from 'vitest';
import { BASE_URL } from './browser';

async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  onTestFinished(() => void server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Starts a webhook. Returns its URL and the bodies that it receives. */
export async function startWebhook(): Promise<{ url: string; received: string[] }> {
  const received: string[] = [];
  const url = await serve(async (incoming, outgoing) => {
    received.push(await text(incoming));
    outgoing.end();
  });
  return { url: `${url}/`, received };
}

/** Starts a proxy that serves Saturn only below a path prefix. */
export async function startProxy(prefix: string): Promise<{ url: string }> {
  const url = await serve((incoming, outgoing) => {
    const { url = '', method, headers } = incoming;
    if (!url.startsWith(`${prefix}/`)) return void outgoing.writeHead(404).end('another application');

    const upstream = request(new URL(url.slice(prefix.length), BASE_URL), { method, headers }, (response) => {
      outgoing.writeHead(response.statusCode ?? 500, response.headers);
      response.pipe(outgoing);
    });
    incoming.pipe(upstream.on('error', () => outgoing.destroy()));
  });
  return { url };
}

/** Starts a provider for the client `saturn`. Unless `hasSession` is set, it shows a page with the link "Continue". */
export async function startProvider(): Promise<{ url: string; hasSession: boolean }> {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const provider = { url: '', hasSession: false };

  function idToken(nonce: string | null): string {
    const exp = Math.floor(Date.now() / 1000) + 600;
    const claims = { iss: provider.url, aud: 'saturn', sub: 'ann', groups: ['sre'], exp, nonce };
    const parts = [{ alg: 'ES256', kid: '1' }, claims].map((part) => Buffer.from(JSON.stringify(part)));
    const signed = parts.map((part) => part.toString('base64url')).join('.');
    const signature = sign('sha256', Buffer.from(signed), { key: privateKey, dsaEncoding: 'ieee-p1363' });
    return `${signed}.${signature.toString('base64url')}`;
  }

  provider.url = await serve(async (incoming, outgoing) => {
    const { pathname, searchParams: query } = new URL(incoming.url ?? '', provider.url);
    const json = (body: object) =>
      outgoing.writeHead(200, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));

    if (pathname === '/keys') return json({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: '1' }] });
    if (pathname === '/token') {
      const code = new URLSearchParams(await text(incoming)).get('code');
      return json({ access_token: 'unused', token_type: 'Bearer', id_token: idToken(code) });
    }
    if (pathname !== '/authorize') {
      const { url } = provider;
      const endpoints = { authorization_endpoint: `${url}/authorize`, token_endpoint: `${url}/token` };
      return json({ issuer: url, jwks_uri: `${url}/keys`, ...endpoints });
    }

    const back = `${query.get('redirect_uri')}?state=${query.get('state')}`;
    const granted = `${back}&code=${query.get('nonce')}`;
    if (provider.hasSession) return outgoing.writeHead(302, { Location: granted }).end();
    if (query.get('prompt') === 'none')
      return outgoing.writeHead(302, { Location: `${back}&error=login_required` }).end();
    return outgoing.writeHead(200, { 'Content-Type': 'text/html' }).end(`<a href="${granted}">Continue</a>`);
  });
  return provider;
}

/** Starts a certified provider for the client `saturn`. It accepts any password, and reports the current `groups`. */
export async function startRealProvider(secret: string): Promise<{ url: string; groups: string[] }> {
  let handle: RequestListener | undefined;
  const state = { url: await serve((incoming, outgoing) => handle?.(incoming, outgoing)), groups: ['sre'] };
  const provider = new Provider(state.url, {
    clients: [
      { client_id: 'saturn', client_secret: secret, redirect_uris: [`${BASE_URL}-/sign-in/callback`] },
    ],
    claims: { email: ['email', 'email_verified'], groups: ['groups'] },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: state.groups }),
    }),
  });
  handle = provider.callback();
  return state;
}
