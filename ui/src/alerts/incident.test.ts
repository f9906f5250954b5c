import { expect, it } from 'vitest';
import { incidentAt } from './incident';

it('finds the incident of a link after the alert has fired again', () => {
  const iso = (time: number) => new Date(time * 1000).toISOString();
  const history = { 100: 'pending', 160: 'firing', 300: 'resolved', 900: 'pending', 960: 'firing' } as const;
  const events = Object.entries(history)
    .map(([time, event]) => ({ time: iso(+time), event, labels: {}, matchers: [], by: '', detail: '' }))
    .reverse();
  const alert = { activeAt: iso(900), resolvedAt: null, events };

  for (const time of [100, 160, 300]) expect(incidentAt(alert, time)).toEqual({ start: 100, end: 300 });
  for (const time of [960, undefined]) expect(incidentAt(alert, time)).toEqual({ start: 900 });
  expect(incidentAt(alert, 50)).toEqual({ start: 50, end: 900 });
});
