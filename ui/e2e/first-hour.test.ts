/** End-to-end tests of a new user's first tasks, on a node without any data or configuration. */
import { expect, test } from 'vitest';
import { BASE_URL, newSession, POLL } from './browser';
import { startWebhook } from './servers';

/** Sends samples of the last ten minutes, as a client would. */
async function sendSamples(): Promise<void> {
  const lines = Object.entries({ north: 30, south: 95 }).flatMap(([shop, value]) =>
    Array.from(
      { length: 40 },
      (_, step) =>
        `queue_length{shop="${shop}",instance="till:80"} ${value} ${Date.now() - (39 - step) * 15_000}\n`,
    ),
  );
  expect(
    (await fetch(`${BASE_URL}api/v1/import/prometheus`, { method: 'POST', body: lines.join('') })).status,
  ).toBe(204);
}

test(
  'an alert is created, reaches a new receiver, and is silenced on a phone',
  { timeout: 240_000 },
  async () => {
    const [{ page, open, close, accessibilityViolations }, webhook] = [
      await newSession(),
      await startWebhook(),
    ];
    await open('explore?q=vector(2)');
    await page.getByRole('button', { name: 'Create alert rule' }).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText('Nobody is notified yet').waitFor();
    await dialog.getByLabel('Threshold').fill('1');
    await dialog.getByLabel('Pending period').fill('0s');
    await dialog.getByLabel('Name', { exact: true }).fill('FirstAlert');
    await dialog.getByRole('button', { name: 'Create rule' }).click();

    await page.getByRole('link', { name: 'Add a receiver' }).click();
    await page.getByRole('button', { name: 'Add receiver' }).click();
    await dialog.getByLabel('Name', { exact: true }).fill('chat');
    await dialog.getByLabel('Type').selectOption('Webhook');
    await dialog.getByLabel('URL').fill(webhook.url);
    await dialog.getByRole('button', { name: 'Send a test notification' }).click();
    await dialog.getByText('webhook: delivered').waitFor();
    expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
    await dialog.getByRole('button', { name: 'Save' }).click();
    await page.getByRole('region', { name: 'Receiver chat' }).waitFor();
    await expect.poll(() => webhook.received.join(), POLL).toMatch(/SaturnTestNotification.*FirstAlert/s);

    const phone = await newSession({ width: 390, height: 800 });
    await phone.open('alerts');
    const row = phone.page.getByRole('row', { name: /FirstAlert/ });
    for (const name of ['Acknowledge', 'Silence']) {
      const { x, width } = (await row.getByRole('button', { name }).boundingBox())!;
      expect(x >= 0 && x + width <= 390, `${name} is on the screen`).toBe(true);
    }
    await row.getByRole('button', { name: 'Silence' }).click();
    await phone.page.getByLabel('Comment').fill('Seen');
    await phone.page.getByRole('dialog').getByRole('button', { name: 'Silence' }).click();
    await row.getByText('silenced').waitFor();
    await phone.close();
    await close();
  },
);

test('each form gives a valid receiver, and the editor rejects an invalid configuration', async () => {
  const { page, open, accessibilityViolations } = await newSession();
  await open('alerts/receivers');
  const dialog = page.getByRole('dialog');
  const forms = {
    Slack: { 'Incoming webhook URL': 'http://127.0.0.1:1/hook', 'Channel (optional)': '#alerts' },
    Email: { To: 'a@example.com', From: 'b@example.com', 'SMTP server and port': '127.0.0.1:1' },
    PagerDuty: { 'Integration key (Events API v2)': '0123' },
  };
  for (const [type, fields] of Object.entries(forms)) {
    await page.getByRole('button', { name: 'Add receiver' }).click();
    await dialog.getByLabel('Name', { exact: true }).fill(type);
    await dialog.getByLabel('Type').selectOption(type);
    for (const [label, value] of Object.entries(fields))
      await dialog.getByLabel(label, { exact: true }).fill(value);
    // No alert has this label, so nothing is sent.
    await dialog.getByLabel('Only alerts with these labels').fill('team=none');
    await dialog.getByRole('button', { name: 'Save' }).click();
    await page
      .getByRole('region', { name: `Receiver ${type}` })
      .getByText(type.toLowerCase(), { exact: true })
      .waitFor();
  }
  page.once('dialog', (question) => void question.accept());
  await page.getByRole('button', { name: 'Remove Email' }).click();
  await page.getByRole('region', { name: 'Receiver Email' }).waitFor({ state: 'detached' });

  await page.getByRole('button', { name: 'Edit configuration' }).click();
  await dialog.getByText('The configuration is valid.').waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  const editor = dialog.getByLabel('Configuration (YAML)');
  const text = await editor.inputValue();
  await editor.fill(text.replace('receiver: Slack', 'receiver: Absent'));
  await dialog
    .getByRole('alert')
    .getByText(/Absent/)
    .waitFor();
  expect(await dialog.getByRole('button', { name: 'Save' }).isDisabled()).toBe(true);
  await editor.fill(text.replaceAll('Slack', 'Renamed'));
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('region', { name: 'Receiver Renamed' }).waitFor();
});

test('a dashboard with a variable, a threshold and a row is built from Explore', async () => {
  const { page, open, close, accessibilityViolations } = await newSession();
  await sendSamples();
  await open('explore?q=queue_length&from=now-10m');
  await page.getByRole('button', { name: 'Add to dashboard' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Panel title').fill('All queues');
  await dialog.getByLabel('Title of the new dashboard').fill('Shops');
  await dialog.getByRole('button', { name: 'Add and open' }).click();
  await page
    .getByRole('group', { name: 'All queues' })
    .getByRole('img', { name: /Graph of 2 series/ })
    .waitFor();

  await page.getByRole('button', { name: 'Edit' }).click();
  await page.getByRole('button', { name: 'Settings and variables' }).click();
  await dialog.getByLabel('Folder').fill('Retail');
  await dialog.getByLabel('Tags').fill('tills, queues');
  await dialog.getByRole('button', { name: 'Add variable' }).click();
  await dialog.getByLabel('Name', { exact: true }).fill('shop');
  await dialog.getByLabel('Label', { exact: true }).fill('shop');
  await page.keyboard.press('Tab');
  await dialog.getByText('2 values: north, south').waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  await dialog.getByRole('button', { name: 'Done' }).click();
  await page.getByRole('button', { name: 'Add row' }).click();
  await dialog.getByLabel('Title').fill('One shop');
  await dialog.getByRole('button', { name: 'Done' }).click();
  await page.getByRole('button', { name: 'Add panel' }).click();
  await dialog.getByLabel('Title').fill('Queue');
  await dialog.getByLabel('Visualization').selectOption('Stat');
  await dialog.getByRole('textbox', { name: 'Query 1', exact: true }).click();
  await page.keyboard.insertText('queue_length{shop="$shop"}');
  await dialog.getByLabel('Title').click();
  await dialog.getByRole('button', { name: 'Add threshold' }).click();
  await dialog.getByLabel('Value of threshold 1').fill('50');
  await dialog.getByText('30', { exact: true }).waitFor();
  expect(await accessibilityViolations(['light', 'dark'])).toEqual([]);
  await dialog.getByRole('button', { name: 'Done' }).click();

  const asked = page
    .waitForEvent('dialog')
    .then((question) => question.dismiss().then(() => question.message()));
  await page.getByRole('link', { name: 'Explore' }).click();
  expect(await asked).toContain('unsaved changes');
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('button', { name: 'Edit', exact: true }).waitFor();

  await open('dashboards');
  await page.getByRole('region', { name: 'Retail' }).getByText('tills').waitFor();
  await page.getByRole('link', { name: 'Shops' }).click();
  await page.getByRole('button', { name: 'One shop' }).waitFor();
  const stat = page.getByRole('group', { name: 'Queue', exact: true });
  const isRed = async (text: string) => {
    const colour = await stat
      .getByText(text, { exact: true })
      .evaluate((value) => getComputedStyle(value).color);
    const [red = 0, green = 0] = colour.match(/[\d.]+/g)!.map(Number);
    return red > green;
  };
  expect(await isRed('30')).toBe(false);
  await page.getByRole('combobox', { name: 'shop' }).selectOption('south');
  expect(await isRed('95')).toBe(true);
  await close();
});

test('an old dashboard is imported and rendered, and a foreign file is rejected', async () => {
  const { page, open } = await newSession();
  await sendSamples();
  const table = (refId: string, expr: string) => ({ refId, expr, format: 'table', instant: true });
  const panels = [
    {
      type: 'table',
      title: 'Tills',
      span: 6,
      transform: 'table',
      targets: [table('A', 'queue_length + 0'), table('B', 'queue_length * 1024')],
      styles: [
        { pattern: 'shop', type: 'string' },
        { pattern: 'Value #A', alias: 'Length', type: 'number' },
        { pattern: 'Value #B', alias: 'Size', type: 'number', unit: 'bytes' },
        { pattern: '/.*/', type: 'hidden' },
      ],
    },
    {
      type: 'graph',
      title: 'Queues',
      span: 6,
      height: 150,
      timeRegions: [{ from: '09:00' }],
      targets: [{ expr: 'queue_length', legendFormat: '{{shop}}' }],
      legend: { rightSide: true, alignAsTable: true, values: true, max: true },
    },
    {
      type: 'singlestat',
      title: 'Long',
      span: 1,
      postfix: ' waiting',
      targets: [{ expr: 'sum(queue_length)' }],
    },
  ];
  const old = {
    title: 'Old',
    rows: [{ panels }],
    links: [{ type: 'dashboards' }],
    templating: { list: [{ name: 'filters', type: 'adhoc' }] },
  };
  const file = (name: string, json: unknown) => ({
    name,
    mimeType: 'application/json',
    buffer: Buffer.from(JSON.stringify(json)),
  });
  await open('dashboards/import');
  await page
    .locator('input[type=file]')
    .setInputFiles([file('other.json', { title: 'Other', widgets: [] }), file('old.json', old)]);
  await page
    .getByRole('region', { name: 'other.json' })
    .getByText(/Datadog/)
    .waitFor();
  await page.getByText('The option timeRegions.from is ignored.').waitFor();
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('link', { name: 'Open' }).click();

  const tills = page.getByRole('group', { name: 'Tills' }).first();
  await tills.getByRole('row', { name: 'south 95 95 KiB', exact: true }).waitFor();
  const graph = page.getByRole('group', { name: 'Queues' });
  const [plot, legend] = [
    (await graph.getByRole('img', { name: /Graph of/ }).boundingBox())!,
    (await graph.getByRole('group').boundingBox())!,
  ];
  expect(legend.x >= plot.x + plot.width - 1 && plot.height > 90, 'the legend is at the right').toBe(true);
  const [long, text] = [page.getByRole('group', { name: 'Long' }), page.getByText('125 waiting')];
  expect((await text.boundingBox())!.width).toBeLessThan((await long.boundingBox())!.width);
  await page.getByRole('button', { name: 'Links: Dashboards' }).click();
  await page.getByRole('link', { name: 'Hosts', exact: true }).waitFor();

  await page.getByRole('button', { name: 'Add a filter' }).click();
  await page.getByLabel('Label', { exact: true }).fill('shop');
  await page.getByLabel('Value', { exact: true }).fill('north');
  await page.getByRole('button', { name: 'Add filter' }).click();
  await tills.getByRole('row', { name: /south/ }).waitFor({ state: 'detached' });
  await page.getByText('30 waiting').waitFor();
});

test('a new API key comes with the configuration of Prometheus and Grafana', async () => {
  const { page, open, close } = await newSession();
  await open('');
  await page.getByRole('link', { name: 'API keys' }).click();
  await page.getByRole('button', { name: 'New API key' }).click();
  await page.getByLabel('Name', { exact: true }).fill('my Prometheus');
  await page.getByRole('button', { name: 'Create key' }).click();
  const snippet = await page.getByRole('region', { name: 'Prometheus configuration' }).innerText();
  const [, url = '', key] = /url: (\S+)\/api\/v1\/write.*credentials: (\S+)/s.exec(snippet) ?? [];
  const written = await fetch(`${url}/api/v1/import/prometheus`, {
    method: 'POST',
    body: 'up 1',
    headers: { Authorization: `Bearer ${key}` },
  });
  expect(written.status).toBe(204);
  await page.getByRole('region', { name: 'Grafana data source' }).getByText(`Bearer ${key}`).waitFor();
  await close();
});
