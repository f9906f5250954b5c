/** Tests what a URL selects: the tenant, the time range, and the pages of Prometheus and Alertmanager. */
import { expect, it } from 'vitest';
import { fromPrometheus } from './foreign-links';
import { link, readLocation, route, withTenant } from './router.svelte';
import { currentTenant, otherTenants, queryScope } from './session.svelte';
import { parseTime } from './time.svelte';

function open(hash: string): string {
  history.replaceState(null, '', hash);
  readLocation();
  return location.hash;
}

it('passes the tenant on to links, and to URLs without one', () => {
  open('#/explore?q=a?b&tenant=shop|~team-*&regions=*');
  expect([route.query.get('q'), currentTenant(), otherTenants()]).toEqual(['a?b', 'shop', '~team-*']);
  expect(link('alerts')).toBe('#/alerts?tenant=shop%7C%7Eteam-*&regions=*');
  expect(link('alerts', { tenant: 'b' })).toBe('#/alerts?tenant=b');

  open('#/fleet?tenant=b');
  expect(withTenant('#/dashboards/x?var-a=1')).toBe('#/dashboards/x?var-a=1&tenant=b');
  expect(open('#/dashboards/100%')).toBe('#/dashboards/100%25?tenant=b');
});

it('queries only the tenant of a rule for its graphs', () => {
  const tenantsOf = (hash: string) => open(`${hash}tenant=a|b`) && queryScope().tenants;
  expect(['#/explore?', '#/changes?'].map(tenantsOf)).toEqual(['a|b', 'a|b']);
  expect(['#/alerts/alert/1?', '#/services?', '#/changes?alert=1&'].map(tenantsOf)).toEqual(['a', 'a', 'a']);
});

it('follows the links of Alertmanager and Prometheus', () => {
  expect(open('#/silences/new?filter=%7Ba%3D%22b%22%7D&tenant=t')).toBe(
    '#/alerts/silences?tenant=t&new=%7Ba%3D%22b%22%7D',
  );
  expect(open('#/silences/1234')).toBe('#/alerts/silences?tenant=t');

  const follow = (search: string) => decodeURIComponent(fromPrometheus(new URLSearchParams(search)));
  expect(follow('g0.expr=a&g0.range_input=1h30m&g1.expr=b&tenant=t')).toBe(
    '#/explore?q=a&q2=b&from=now-5400s&tenant=t',
  );
  expect(follow('g0.expr=a&g0.range_input=2h&g0.end_input=2026-01-02 03:00:00')).toBe(
    '#/explore?q=a&from=2026-01-02T01:00:00.000Z&to=2026-01-02T03:00:00.000Z',
  );
});

it('rounds the end of a range up, by the calendar', () => {
  open('#/explore?tz=Europe/Berlin');
  const range = (text: string, now: string) =>
    (['start', 'end'] as const).map((edge) =>
      new Date(Math.round(parseTime(text, Date.parse(now) / 1000, edge)! * 1000)).toISOString(),
    );
  // That day has 23 hours.
  expect(range('now-1d/d', '2026-03-29T22:30:00Z')).toEqual([
    '2026-03-28T23:00:00.000Z',
    '2026-03-29T21:59:59.999Z',
  ]);
  expect(range('now-1M/M', '2026-03-31T12:00:00Z')).toEqual([
    '2026-01-31T23:00:00.000Z',
    '2026-02-28T22:59:59.999Z',
  ]);
});
