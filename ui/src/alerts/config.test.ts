/** Tests the changes that the receiver forms make to an Alertmanager configuration. */
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { addReceiver, decodeBundle, describeReceivers, encodeBundle, removeReceiver } from './config';

const hook = (name: string) => ({ name, webhook_configs: [{ url: 'http://example.com/' }] });
const EXISTING = `# Paged at night.
route:
  receiver: mail
  routes:
    - receiver: pager # keep this
      matchers: [severity="critical"]
receivers:
  - {name: mail, email_configs: [{to: a@example.com}]}
  - {name: pager, pagerduty_configs: [{routing_key: k}]}
`;

it('makes the first receiver the default one', () => {
  const text = addReceiver(decodeBundle().alertmanager_config, hook('on'), []);
  expect(parse(text, { version: '1.1' })).toMatchObject({
    route: { receiver: 'on' },
    receivers: [hook('on')],
  });
  expect(parse(removeReceiver(text, 'on').text)).toMatchObject({
    route: { receiver: 'nobody' },
    receivers: [{ name: 'nobody' }],
  });
  expect(() => addReceiver(text, hook('on'), [])).toThrow('exists already');
});

it('keeps the routes and comments of an existing configuration', () => {
  const text = addReceiver(addReceiver(EXISTING, hook('db'), ['team="db"']), hook('all'), []);
  const former = { receiver: 'mail', routes: [{ receiver: 'pager', matchers: ['severity="critical"'] }] };
  expect(parse(text).route.routes).toEqual([
    { receiver: 'all', continue: true },
    { receiver: 'db', matchers: ['team="db"'], continue: true },
    former,
  ]);
  expect(text).toMatch(/# Paged at night.*# keep this/s);
  expect(parse(removeReceiver(removeReceiver(text, 'all').text, 'db').text).route.routes).toEqual([former]);
  expect(removeReceiver(text, 'db').effects).toEqual([]);
});

it('says who gets the alerts of a removed receiver', () => {
  const { text, effects } = removeReceiver(EXISTING, 'pager');
  expect(parse(text).route).toEqual({ receiver: 'mail', routes: [] });
  expect(effects).toEqual(['The alerts with severity="critical" will go to mail.']);
  expect(removeReceiver(EXISTING, 'mail').effects).toEqual([
    'The alerts that no other route takes will go to nobody.',
  ]);
});

it('redirects alerts, and lists the routes and addresses of each receiver', () => {
  const text = addReceiver(JSON.stringify(parse(EXISTING)), hook('db'), ['team="db"'], true);
  expect(parse(text).route.routes[0]).toEqual({ receiver: 'db', matchers: ['team="db"'] });
  expect(text.split('\n').length).toBeGreaterThan(10);
  expect(Object.fromEntries(describeReceivers(text))).toEqual({
    db: { alerts: ['alerts with team="db"'], destinations: ['http://example.com'] },
    mail: { alerts: ['alerts that no other route takes'], destinations: ['a@example.com'] },
    pager: { alerts: ['alerts with severity="critical"'], destinations: [] },
  });
});

it('keeps the templates', () => {
  const bundle = {
    alertmanager_config: EXISTING,
    template_files: { 'a.tmpl': '{{ define "a" }}\n x {{ end }}' },
  };
  expect(decodeBundle(encodeBundle(bundle))).toEqual(bundle);
});

it('does not promise all alerts to a receiver behind an exclusive one', () => {
  const withAll = addReceiver(EXISTING, hook('log'), []);
  const alertsOfLog = (text: string) => describeReceivers(text).get('log')?.alerts;
  expect(alertsOfLog(withAll)).toEqual(['all alerts']);
  expect(alertsOfLog(addReceiver(withAll, hook('web'), ['team="web"'], true))).toEqual([
    'alerts that no earlier route takes',
  ]);
});
