/** Tests that actions do what they name and can be undone, and that pages show the server's status. */
import { expect, test } from 'vitest';
import { answer, api, apiData, button, slowSession, type } from './actions';
import { BASE_URL, POLL } from './browser';
import { startWebhook } from './servers';

const form = (fields: Record<string, string>) => new URLSearchParams(fields);
const receiversOf = async (label: string) => (await apiData(`alerts/route?label=${label}`)).receivers;

test(
  'receivers are redirected, removed and restored, and links and acknowledgements stay exact',
  { timeout: 240_000 },
  async () => {
    const webhook = await startWebhook();
    const hook = (name: string) => ({ name, webhook_configs: [{ url: webhook.url }] });
    const route = { receiver: 'all', group_wait: '0s', routes: [{ receiver: 'db', matchers: ['team=db'] }] };
    await api('/am/api/v1/alerts', {
      alertmanager_config: JSON.stringify({ route, receivers: [hook('all'), hook('db')] }),
    });
    const labels = { alertname: 'DbSlow', team: 'db' };
    await api('/api/v2/alerts', [{ labels }, { labels: { ...labels, instance: 'db-2' } }]);
    await expect.poll(() => webhook.received.length, POLL).toBeGreaterThan(0);

    const { page, open } = await slowSession();
    const dialog = page.getByRole('dialog');
    await open('alerts');
    const general = page.getByRole('row', { name: /DbSlow/ }).filter({ hasNotText: 'db-2' });
    const acknowledged = async () => (await apiData('alerts/notifications')).acknowledgements.length;
    await button(general, 'Acknowledge').click();
    await button(dialog, 'Acknowledge').dblclick();
    await button(general, 'Unacknowledge').waitFor();
    expect(await acknowledged()).toBe(1);
    await button(general, 'Unacknowledge').click();
    await button(general, 'Acknowledge').waitFor();
    expect(await acknowledged()).toBe(0);

    await open('alerts/receivers');
    await button(page, 'Add receiver').click();
    await type(dialog.getByLabel('Name', { exact: true }), 'web');
    await dialog.getByLabel('Type').selectOption('Webhook');
    await type(dialog.getByLabel('URL'), webhook.url);
    await type(dialog.getByLabel('Only alerts with'), 'team=web');
    await dialog.getByLabel('no longer get these alerts').check();
    await button(dialog, 'Save').dblclick();
    await page
      .getByRole('region', { name: 'Receiver web' })
      .getByText('Gets alerts with team="web"')
      .waitFor();
    expect(await receiversOf('team=web')).toEqual(['web']);

    expect(await answer(page, true, () => button(page, 'Remove db').click())).toContain(
      'team=db will go to all',
    );
    await button(page, 'Undo').waitFor();
    expect(await receiversOf('team=db')).toEqual(['all']);
    await button(page, 'Undo').click();
    await page.getByRole('region', { name: 'Receiver db' }).waitFor();
    expect(await answer(page, true, () => button(page, 'Remove all').click())).toContain('will go to nobody');
    await page.getByRole('region', { name: 'Receiver nobody' }).getByText('discards its alerts').waitFor();

    await open('alerts/routes?labels=team=db');
    await button(page, 'Send a test notification to db').waitFor();
    await api('/am/api/v1/alerts', {
      alertmanager_config: JSON.stringify({ route: { receiver: 'new' }, receivers: [hook('new')] }),
    });
    await button(page, 'Test routing').click();
    await button(page, 'Send a test notification to new').waitFor();

    const { search } = new URL(JSON.parse(webhook.received[0]!).acknowledgeURL);
    await page.goto(`${BASE_URL}-/acknowledge${search}`);
    await page.getByRole('heading', { name: '2 alerts' }).waitFor();
    await page.context().close();
  },
);

test('a new rule shows its state by itself, as written, and Explain tells replays from facts', async () => {
  const rules = [
    { alert: 'Always', expr: 'vector(1)' },
    { alert: 'Odd', expr: 'anomaly_score(sum(up)) > 1' },
  ];
  await api('/config/v1/rules/new', { name: 'g'.repeat(120), interval: '10s', rules });
  const { page, open, close } = await slowSession(390);
  await open('alerts/rules?from=now-5m');
  const always = page.getByRole('row', { name: /Always/ });
  await always.getByText('firing').waitFor();
  await page.getByRole('link', { name: 'anomaly_score(sum(up)) > 1', exact: true }).waitFor();
  expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)).toBe(0);

  await button(always, 'Explain').click();
  const states = page.getByRole('dialog').locator('.tag');
  expect([await states.first().innerText(), await states.last().innerText()]).toEqual([
    'firing',
    'would be firing',
  ]);
  await close();
});

test('unused metrics are those of Cost, whose pages read nothing, and applying can be undone', async () => {
  await api('import/prometheus', 'big_total{id="1"} 1\nbig_total{id="2"} 1\nshown 1\nasked 1\n');
  await api('dashboards', { title: 'Unopened', panels: [{ type: 'stat', targets: [{ expr: 'shown' }] }] });
  const unused = async () =>
    (await apiData('cardinality/unused')).metrics.map(({ name }: { name: string }) => name);
  expect(await unused()).toEqual(['big_total', 'asked']);

  const { page, open, close } = await slowSession();
  await open('explore/metrics?search=big');
  await page
    .getByRole('img', { name: /Graph of/ })
    .or(page.getByText('No data'))
    .first()
    .waitFor();
  await open('tenants/series');
  await page
    .getByRole('region', { name: 'Unused metrics' })
    .getByText(/^2 metrics/)
    .waitFor();
  await page.getByRole('link', { name: 'big_total' }).click();
  await page.getByText(/2 series in/).waitFor();
  await type(page.locator('.cm-content'), 'asked');
  await page.keyboard.press('Enter');
  // Reads are recorded in order, so the earlier ones would be known too.
  await expect.poll(unused, POLL).toEqual(['big_total']);

  await open('tenants/cost');
  expect(await page.getByText('dropped only if you select it').innerText()).toMatch(/^This saves 0 of/);
  await page.getByLabel('big_total').check();
  await button(page, 'Preview 1 selected').click();
  await button(page, 'Apply').dblclick();
  await button(page, 'Undo').waitFor();
  expect(await apiData('admin/ingest/anonymous')).toContain('big_total');
  await button(page, 'Undo').click();
  await page.getByLabel('big_total').waitFor();
  expect(await apiData('admin/ingest/anonymous')).toBe('');
  await close();
});

test('a tier of retention names the setting that decides it', async () => {
  await api('admin/tenants/tiers', form({ set: 'retention=10d' }));
  await api('admin/tenants/tiers', form({ set: 'retention_6h=5d' }));
  const { page, open, close } = await slowSession();
  await open('tenants/retention?tenant=tiers');
  await page.getByRole('row', { name: /^retention_30m .* 10d retention Edit/ }).waitFor();
  await page.getByRole('row', { name: /^retention_6h .* 5d In effect: 10d tenant/ }).waitFor();
  await close();
});
