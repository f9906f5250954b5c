/** Checks that the list of supported options, on which the import report relies, promises nothing unknown here. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';

const SOURCES = join(import.meta.dirname, '../..');
/** Options that only the server reads. */
const OF_THE_SERVER = ['libraryPanel', 'alert', 'calculate', 'description'];

it('the code names every supported option, panel type and transformation', () => {
  const files = readdirSync(SOURCES, { recursive: true, encoding: 'utf8' }).filter((name) =>
    /^(dashboards|charts)\/.*(?<!\.test)\.(ts|svelte)$/.test(name),
  );
  const words = new Set(
    files.flatMap((name) => readFileSync(join(SOURCES, name), 'utf8').match(/[\w-]+/g) ?? []),
  );
  const lines = readFileSync(join(SOURCES, '../../services/dashboards/supported-options.txt'), 'utf8').split(
    '\n',
  );
  const options = lines
    .filter((line) => /^\w/.test(line) && !line.includes(' = '))
    .flatMap((line) => line.split(/[ .]/));
  const sections = lines.flatMap((line) =>
    line.startsWith('[') ? (line.match(/[\w-]+(?=-(panel|transformation)\b)/g) ?? []) : [],
  );
  expect(options.length).toBeGreaterThan(200);
  expect(
    [...options, ...sections].filter((name) => !words.has(name) && !OF_THE_SERVER.includes(name)),
  ).toEqual([]);
});
