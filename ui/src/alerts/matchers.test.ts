import { expect, test } from 'vitest';
import { formatMatchers, parseLabels, parseMatchers } from './matchers';

test.each([
  ['env=prod alertname!="Watchdog"', 'env="prod", alertname!="Watchdog"'],
  ['{instance =~ "db-.*",\u00a0job!~ a|b, }', 'instance=~"db-.*", job!~"a|b"'],
  [String.raw`ip=~"10\.0" path='a "b", c' empty=""`, String.raw`ip=~"10\\.0", path="a \"b\", c", empty=""`],
  ['"host.name"=ü\r\nservice.name=x', '"host.name"="ü", "service.name"="x"'],
])('%s is read completely', (typed, formatted) => {
  expect(formatMatchers(parseMatchers(typed))).toBe(formatted);
  expect(parseMatchers(formatted)).toEqual(parseMatchers(typed));
});

test.each(['prod', 'a=b c', 'a==b', 'a= b=c', 'a=', 'a=~', 'a="b', 'a=“b”', 'a="b"c=d', '{a=b', 'a=b;c=d'])(
  '%s is rejected',
  (typed) => expect(() => parseMatchers(typed)).toThrow('Cannot read'),
);

test('labels have neither operators nor duplicates', () => {
  expect(parseLabels('a=1 b="x y"')).toEqual({ a: '1', b: 'x y' });
  expect(() => parseLabels('a!=1')).toThrow('not a label');
  expect(() => parseLabels('a=1 a=2')).toThrow('Duplicate');
});
