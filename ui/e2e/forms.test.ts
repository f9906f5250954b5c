/** Tests that dialogs and forms keep their input, submit once, show errors at their fields, and start fresh. */
import type { Locator } from 'playwright-core';
import { expect, test } from 'vitest';
import { answer, api, apiData, button, selectToOutside, slowSession, type } from './actions';
import { POLL } from './browser';

/** Returns the error of a field, which must be in view. */
async function errorOf(field: Locator): Promise<string> {
  await expect.poll(() => field.getAttribute('aria-invalid'), POLL).toBe('true');
  const error = field.page().locator(`[id="${await field.getAttribute('aria-describedby')}"]`);
  const { y } = (await error.boundingBox())!;
  expect(y >= 0 && y < field.page().viewportSize()!.height, 'the error is in view').toBe(true);
  return error.innerText();
}

const ownDashboards = async () =>
  (await apiData('dashboards')).dashboards.filter(({ version }: { version: number }) => version > 0);

test('every dialog asks before it closes over input', { timeout: 240_000 }, async () => {
  await api('/api/v2/alerts', [{ labels: { alertname: 'Down' } }]);
  const { page, open, close } = await slowSession();
  const dialog = page.getByRole('dialog');
  for (const [hash, opener, label] of [
    ['explore?q=vector(1)', 'Create alert rule', 'Summary'],
    ['explore?q=vector(1)', 'Add to dashboard', 'Panel title'],
    ['alerts', 'Silence', 'Comment'],
    ['alerts', 'Acknowledge', 'Comment'],
    ['alerts/receivers', 'Add receiver', 'Name'],
    ['alerts/receivers', 'Edit configuration', 'Configuration (YAML)'],
    ['alerts/rules', 'New group', 'Namespace'],
    ['services', 'New SLO', 'Definition (Sloth or OpenSLO)'],
    ['tenants/keys', 'New API key', 'Name'],
  ] as const) {
    await open(hash);
    await button(page, opener).dblclick();
    const field = dialog.getByLabel(label, { exact: true });
    const initial = await field.inputValue();
    await type(field, 'mine');
    await selectToOutside(field);
    const exits = [
      () => page.keyboard.press('Escape'),
      () => page.keyboard.press('Escape'),
      () => page.mouse.click(3, 3),
      () => button(dialog, 'Close').click(),
    ];
    for (const exit of exits) expect(await answer(page, false, exit), opener).toMatch(/unsaved/);
    expect(await field.inputValue()).toBe('mine');

    await answer(page, true, () => button(dialog, 'Cancel').click());
    await dialog.waitFor({ state: 'detached' });
    await button(page, opener).click();
    expect(await field.inputValue(), opener).toBe(initial);
    await page.keyboard.press('Escape');
    await dialog.waitFor({ state: 'detached' });
  }
  await close();
});

test('a double click creates one silence and one key, whose secret stays', async () => {
  const { page, open, close } = await slowSession();
  const dialog = page.getByRole('dialog');
  await open('alerts/silences');
  await button(page, 'New silence').click();
  await type(dialog.getByLabel('Matchers'), 'team=db');
  await type(dialog.getByLabel('Comment'), 'Once');
  await type(dialog.getByLabel('Duration'), '2');
  await page.keyboard.press('Enter');
  expect(await errorOf(dialog.getByLabel('Duration'))).toMatch(/^Enter a duration/);
  await page.keyboard.type('h');
  await button(dialog, 'Silence').dblclick();
  await dialog.waitFor({ state: 'detached' });
  expect(JSON.parse(await api('/api/v2/silences'))).toHaveLength(1);

  await open('tenants/keys');
  await button(page, 'New API key').click();
  await type(dialog.getByLabel('Name', { exact: true }), 'x'.repeat(150));
  await type(dialog.getByLabel('Tenant'), 'a b');
  await page.keyboard.press('Enter');
  await errorOf(dialog.getByLabel('Tenant'));
  await type(dialog.getByLabel('Tenant'), ' idle ');
  await type(dialog.getByLabel('Expires after'), '30');
  await page.keyboard.press('Enter');
  expect(await errorOf(dialog.getByLabel('Expires after'))).toMatch(/^Enter a duration/);
  await page.keyboard.type('m');
  await button(dialog, 'Create key').dblclick();
  await selectToOutside(dialog.getByText(/^saturn_\w+$/));
  expect(await answer(page, false, () => page.keyboard.press('Escape'))).toMatch(/not be shown again/);
  await button(dialog, 'I have copied the key').click();

  await page.getByText(/expires in (29|30) minutes/).waitFor();
  const { x, width } = (await button(page, 'Revoke').boundingBox())!;
  expect(x + width).toBeLessThan(1280);
  expect(await apiData('admin/keys')).toMatchObject([{ tenants: ['idle'] }]);
  await open('tenants/all');
  await page.getByRole('link', { name: 'idle' }).waitFor();
  await close();
});

test('a dashboard is stored only by Save, once, and keeps what is typed meanwhile', async () => {
  const { page, open, close } = await slowSession();
  const title = page.getByRole('textbox', { name: 'Title' });
  await open('dashboards');
  await button(page, 'New').dblclick();
  await button(page, 'Cancel').click();
  await button(page, 'New').click();
  await type(title, ' ');
  await button(page, 'Save').click();
  await page.getByRole('alert').getByText('Enter a title').waitFor();
  expect(await ownDashboards()).toEqual([]);

  await type(title, 'Slow');
  const typed = Promise.withResolvers<void>();
  await page.route(/dashboards\?version/, (route) => typed.promise.then(() => route.continue()), {
    times: 1,
  });
  await button(page, 'Save').dblclick();
  await type(title, 'Slower');
  typed.resolve();
  await page.locator('[aria-disabled=true]').waitFor({ state: 'detached' });
  expect([await title.inputValue(), await ownDashboards()]).toMatchObject([
    'Slower',
    [{ title: 'Slow', version: 1 }],
  ]);
  await button(page, 'Save').dblclick();
  await page.getByRole('heading', { name: 'Slower', exact: true }).waitFor();
  const [{ uid, version }] = await ownDashboards();
  expect(version).toBe(2);

  await button(page, 'More dashboard actions').click();
  await button(page, 'Versions …').click();
  await page.getByRole('button', { name: / by / }).last().click();
  await page.getByText('This is the old version').waitFor();
  await api(`dashboards/${uid}`, undefined, 'DELETE');
  await button(page, 'Save').click();
  await page.getByText('deleted the dashboard').waitFor();
  expect(await ownDashboards()).toEqual([]);
  await button(page, 'Overwrite').click();
  await page.getByRole('heading', { name: 'Slow', exact: true }).waitFor();
  await close();
});

test('an editor stays open for what is typed during a save, and a rename is all or nothing', async () => {
  const group = (name: string, record: string) =>
    `name: ${name}\nrules:\n  - record: ${record}\n    expr: up\n`;
  await api('/config/v1/rules/web', group('old', 'first'));
  const { page, open, close } = await slowSession();
  const editor = page.getByLabel('Rule group (YAML)');
  await open('alerts/rules');
  await button(page, 'Edit').click();
  await type(editor, group('old', 'second'));
  const typed = Promise.withResolvers<void>();
  await page.route(/rules\/web$/, (route) => typed.promise.then(() => route.continue()), { times: 1 });
  await button(page, 'Save').click();
  await type(editor, group('new', 'third'));
  typed.resolve();
  await page.getByText('without what you typed in the meantime').waitFor();
  await page.getByRole('combobox', { name: 'Version' }).waitFor();

  await api('/config/v1/rules/web', group('old', 'theirs'));
  await button(page, 'Save').click();
  await page.getByText('Nothing was saved').waitFor();
  expect(await api('/config/v1/rules/web')).not.toContain('third');
  await page.getByLabel('Overwrite this version').check();
  expect(await answer(page, true, () => button(page, 'Save').click())).toMatch(/^Rename/);
  await editor.waitFor({ state: 'detached' });
  expect((await api('/config/v1/rules/web')).match(/name: \w+/g)).toEqual(['name: new']);
  await close();
});

test('a refused limit and a duplicate rule are explained at their fields', async () => {
  const { page, open, close } = await slowSession();
  await open('tenants/limits?setting=query_timeout');
  const edit = button(page, 'Edit query_timeout');
  await expect.poll(async () => (await edit.boundingBox())!.y, POLL).toBeLessThan(860);
  await edit.click();
  await type(page.getByRole('textbox', { name: 'query_timeout' }), '10k');
  await page.keyboard.press('Enter');
  expect(await errorOf(page.getByRole('textbox', { name: 'query_timeout' }))).toMatch(/a duration such as/);
  await button(page, 'Cancel').click();

  await api('/config/v1/rules/alerts', 'name: Twice\nrules: [{alert: Twice, expr: up}]');
  await open('explore?q=vector(1)');
  await button(page, 'Create alert rule').click();
  await type(page.getByLabel('Name', { exact: true }), 'Twice');
  await type(page.getByLabel('Threshold'), '0');
  await page.keyboard.press('Enter');
  await page.getByText(/It would have fired/).waitFor();
  expect(await errorOf(page.getByLabel('Name', { exact: true }))).toMatch(/Choose another name/);
  await close();
});

test('a silence survives the end of its alert, and a retry after a lost response makes no second one', async () => {
  const labels = { alertname: 'Brief' };
  await api('/api/v2/alerts', [{ labels }]);
  const { page, open } = await slowSession();
  const dialog = page.getByRole('dialog');
  await open('alerts?refresh=5s');
  await button(page.getByRole('row', { name: /Brief/ }), 'Silence').click();
  await type(dialog.getByLabel('Comment'), 'Retried');

  await api('/api/v2/alerts', [{ labels, endsAt: new Date().toISOString() }]);
  for (let refreshes = 0; refreshes < 3; refreshes++) await page.waitForResponse('**/alerts/notifications');
  expect(await dialog.getByLabel('Comment').inputValue()).toBe('Retried');

  await page.route(/v2\/silences\?/, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await button(dialog, 'Silence').click();
  await dialog.getByText('may have been saved').waitFor();
  await button(dialog, 'Silence').click();
  await dialog.waitFor({ state: 'detached' });
  const silences: { comment: string }[] = JSON.parse(await api('/api/v2/silences'));
  expect(silences.filter(({ comment }) => comment === 'Retried')).toHaveLength(1);
  await page.context().close();
});

test('an import keeps the pasted JSON that it refuses', async () => {
  const { page, open } = await slowSession();
  await open('dashboards/import');
  await page.getByText('Paste JSON instead').click();
  const field = page.getByLabel('Dashboard JSON');
  await type(field, '{"title": "broken",');
  await button(page, 'Load').dblclick();
  await page.getByText('column 19').waitFor();
  expect(await field.inputValue()).toBe('{"title": "broken",');
  await page.context().close();
});
