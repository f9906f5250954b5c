/** Tests that the typed query is what runs, and what every button acts on. */
import type { Page } from 'playwright-core';
import { beforeAll, expect, test } from 'vitest';
import { answer, api, apiData, button, choose, slowSession, type } from './actions';
import { POLL } from './browser';

const editorOf = (page: Page, index = 0) => page.locator('.cm-content').nth(index);
const inUrl = (page: Page, name: string) => new URLSearchParams(page.url().split('?')[1]).get(name);

beforeAll(async () => {
  const lines = [120, 60, 0].flatMap((age) =>
    ['up{job="a"} 1', 'upper_bytes 5', `http_requests_total{job="a"} ${200 - age}`].map(
      (sample) => `${sample} ${Date.now() - age * 1000}\n`,
    ),
  );
  await api('import/prometheus', lines.join(''));
});

test('Enter runs what is typed, and Tab or the arrow keys complete it', async () => {
  const { page, open, close } = await slowSession();
  await open('explore');
  for (const query of ['rate(http_requests_total[5m])', 'sum(up) by (job)', 'up', 'up > 0']) {
    await type(editorOf(page), query);
    // A list of completions has time to open.
    await page.waitForTimeout(600);
    await page.keyboard.press('Enter');
    await expect.poll(() => inUrl(page, 'q'), POLL).toBe(query);
    await page.getByText(/1 series in/).waitFor();
  }

  for (const keys of [['Tab'], ['ArrowDown', 'Enter']]) {
    await type(editorOf(page), 'upper_b');
    await page.waitForLoadState('networkidle');
    await page
      .locator('.cm-tooltip-autocomplete:not(.cm-tooltip-autocomplete-disabled)')
      .getByText('upper_b', { exact: true })
      .waitFor();
    for (const key of keys) await page.keyboard.press(key);
    expect(await editorOf(page).innerText()).toBe('upper_bytes');
  }
  await close();
});

test('an error is marked where it is, also after a variable', async () => {
  const { page, open, close } = await slowSession();
  await open('explore');
  const query = 'rate(up[$__rate_interval]) +* 3';
  await type(editorOf(page), query);
  await page.keyboard.press('Enter');
  await page
    .getByRole('alert')
    .getByText(`1:${query.indexOf('*') + 1}: parse error`)
    .waitFor();
  expect(await page.locator('.cm-lintRange-error').innerText()).toBe('*');
  await close();
});

test('buttons act on a query that was typed but not run', async () => {
  const { page, open, close } = await slowSession();
  await open('explore?q=up&q2=up');
  await type(editorOf(page, 1), 'upper_bytes');
  await button(page, 'Overlay in one graph').click();
  await page.getByText(/B: upper_bytes.*right axis/).waitFor();

  await type(editorOf(page), 'sum (  up  )');
  await button(page, 'Format').click();
  await expect.poll(() => editorOf(page).innerText(), POLL).toBe('sum(up)');

  await type(editorOf(page), 'max(up)');
  await button(page, 'Add to dashboard').click();
  await type(page.getByLabel('Panel title'), 'Both');
  await type(page.getByLabel('Title of the new dashboard'), 'Overlay');
  await button(page, 'Add and open').dblclick();
  await page.getByRole('heading', { name: 'Overlay' }).waitFor();

  const all = (await apiData('dashboards')).dashboards.filter(
    ({ title }: { title: string }) => title === 'Overlay',
  );
  expect(all).toHaveLength(1);
  const [panel] = (await apiData(`dashboards/${all[0].uid}`)).dashboard.panels;
  expect(panel.targets.map(({ expr }: { expr: string }) => expr)).toEqual(['max(up)', 'upper_bytes']);
  expect(panel.fieldConfig.overrides[0].properties).toEqual([
    { id: 'unit', value: 'bytes' },
    { id: 'custom.axisPlacement', value: 'right' },
  ]);
  await close();
});

test('the panel editor keeps the edits of its fields, its query and its JSON', async () => {
  const panels = [{ id: 1, type: 'stat', title: 'Old', targets: [{ expr: 'up' }] }];
  await api('dashboards', { uid: 'edited', title: 'Edited', schemaVersion: 39, panels });
  const { page, open, close } = await slowSession();
  await open('dashboards/edited?edit=yes');
  await choose(page, 'Old', 'Edit');
  await type(editorOf(page), 'sum(upper_bytes)');
  expect(await answer(page, false, () => page.keyboard.press('Escape'))).toMatch(/unsaved/);

  await page.getByText('Edit as JSON').click();
  await type(page.getByRole('dialog').getByLabel('Title'), 'Typed');
  await page.getByLabel('Panel JSON').click();
  await page.keyboard.press('Control+Home');
  await page.keyboard.press('End');
  await page.keyboard.type('"description": "From JSON"');
  expect(await button(page, 'Done').isDisabled()).toBe(true);
  await page.keyboard.type(',');
  await button(page, 'Done').click();
  await button(page, 'Save').click();
  await button(page, 'Edit').waitFor();
  expect((await apiData('dashboards/edited')).dashboard.panels).toMatchObject([
    { title: 'Typed', description: 'From JSON', targets: [{ expr: 'sum(upper_bytes)' }] },
  ]);
  await close();
});

test('other data sources never run as PromQL, and mistakes with variables get a hint', async () => {
  const panel = (title: string, expr: string, datasource?: object) => ({
    type: 'stat',
    title,
    datasource,
    targets: [{ expr }],
  });
  const list = [
    { name: 'logs', type: 'datasource', query: 'loki' },
    { name: 'job', type: 'custom', query: 'a,b', multi: true },
  ];
  const panels = [
    panel('Loki', 'sum(count_over_time({job="a"}[5m]))', { type: 'loki' }),
    panel('Chosen', 'sum(count_over_time({job="a"}[5m]))', { uid: '${logs}' }),
    panel('Renamed', 'up{job="$service"}'),
    panel('Several', 'up{job="$job"}'),
    panel('Invalid', 'up{job=~"$job"} +* 3'),
  ];
  await api('dashboards', { uid: 'logs', title: 'Logs', schemaVersion: 39, templating: { list }, panels });
  const { page, open, close } = await slowSession();
  const sent: string[] = [];
  page.on('request', (request) => request.url().includes('/query') && sent.push(request.postData() ?? ''));
  await open('dashboards/logs?var-job=a&var-job=b');
  const hints = {
    Loki: 'for loki are not',
    Chosen: 'for loki are not',
    Renamed: 'no such variable',
    Several: 'needs =~',
    Invalid: /1:19: parse error.*, in up\{job=~"\(a\|b\)"\} \+\* 3/,
  };
  for (const [name, hint] of Object.entries(hints)) {
    await page.getByRole('group', { name }).scrollIntoViewIfNeeded();
    await page.getByRole('group', { name }).getByText(hint).waitFor();
  }

  await button(page, 'Edit').click();
  await button(page, 'Add panel').click();
  await page.getByText('Edit as JSON').click();
  await type(page.getByLabel('Panel JSON'), JSON.stringify({ ...panels[0], title: 'Pasted' }));
  await button(page, 'Done').click();
  await page.getByRole('group', { name: 'Pasted' }).scrollIntoViewIfNeeded();
  await page.getByRole('group', { name: 'Pasted' }).getByText(hints.Loki).waitFor();
  expect(sent.join()).not.toContain('count_over_time');

  await button(page, 'Save').click();
  await button(page, 'Edit').waitFor();
  expect((await apiData('dashboards/logs')).dashboard.templating.list[1].current.value).toEqual(['a', 'b']);
  await close();
});
