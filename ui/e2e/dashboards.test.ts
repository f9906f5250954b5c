/** End-to-end test of the dashboard editor. */
import { expect, test } from 'vitest';
import { newSession } from './browser';

test('a dashboard is created, arranged by keyboard, saved, edited and restored', async () => {
  const { page, open, close } = await newSession();
  await open('dashboards');
  await page.getByRole('button', { name: 'New', exact: true }).click();
  await page.getByRole('textbox', { name: 'Title' }).fill('Shop');
  for (const [title, query] of [
    ['Requests', 'sum(rate(http_requests_total[1m]))'],
    ['Nodes', 'sum(up)'],
  ] as const) {
    await page.getByRole('button', { name: 'Add panel', exact: true }).click();
    const dialog = page.getByRole('dialog', { name: 'New panel' });
    await dialog.getByLabel('Title').fill(title);
    await dialog.getByRole('textbox', { name: 'Query 1', exact: true }).click();
    await page.keyboard.type(query);
    await page.keyboard.press('Control+Enter');
    await dialog.getByRole('img', { name: /Graph of/ }).waitFor();
    await dialog.getByRole('button', { name: 'Done' }).click();
  }
  const [first, second] = [
    page.getByRole('group', { name: 'Requests' }),
    page.getByRole('group', { name: 'Nodes' }),
  ];
  await page.getByRole('button', { name: 'Move Nodes' }).focus();
  for (let step = 0; step < 12; step += 1) await page.keyboard.press('ArrowRight');
  for (let step = 0; step < 8; step += 1) await page.keyboard.press('ArrowUp');
  const top = async (panel: typeof first) => (await panel.boundingBox())!.y;
  expect(await top(second)).toBe(await top(first));
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('button', { name: 'Edit' }).waitFor();

  await page.reload();
  await first.getByRole('img', { name: /Graph of/ }).waitFor();
  expect(await top(second)).toBe(await top(first));
  await page.getByRole('button', { name: 'Edit' }).click();
  await page.getByRole('textbox', { name: 'Title' }).fill('Something else');
  await page.getByRole('textbox', { name: 'Title' }).press('Tab');
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('heading', { name: 'Something else' }).waitFor();
  await page.getByRole('button', { name: 'More dashboard actions' }).click();
  await page.getByRole('button', { name: 'Versions …' }).click();
  await page.getByRole('button', { name: / by / }).nth(1).click();
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('heading', { name: 'Shop' }).waitFor();
  await close();
});
