/// What `npm run build` makes: files with hashed names, each also compressed, for the server to embed.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, gzipSync } from 'node:zlib';
import { svelte } from '@sveltejs/vite-plugin-svelte';
import type { Plugin, Rollup } from 'vite';
import { defineConfig } from 'vitest/config';

/** Most kilobytes, with gzip, that a visitor loads for the first page, and for the page that asks questions. */
const KB_MAX = { 'first page': 100, explore: 300 };

/** Everything that is loaded with a part, itself included. */
function withImports(bundle: Rollup.OutputBundle, name: string, found = new Set<string>()): Set<string> {
  const chunk = bundle[name];
  if (found.has(name) || chunk?.type !== 'chunk') return found;
  found.add(name);
  chunk.imports.forEach((other) => withImports(bundle, other, found));
  chunk.viteMetadata?.importedCss.forEach((style) => found.add(style));
  return found;
}

function kilobytes(bundle: Rollup.OutputBundle, files: Set<string>): number {
  let bytes = 0;
  for (const file of files) {
    const output = bundle[file];
    if (output) bytes += gzipSync(output.type === 'chunk' ? output.code : output.source, { level: 9 }).length;
  }
  return bytes / 1000;
}

/** Fails a build that has become too large. */
function budget(): Plugin {
  return {
    name: 'budget',
    apply: 'build',
    writeBundle(_, bundle) {
      const chunks = Object.values(bundle).filter((output) => output.type === 'chunk');
      const files = (part: (chunk: Rollup.OutputChunk) => boolean) =>
        chunks
          .filter(part)
          .reduce((all, chunk) => withImports(bundle, chunk.fileName, all), new Set<string>());
      const first = (chunk: Rollup.OutputChunk) => chunk.isEntry || chunk.name === 'Home';
      const sizes = {
        'first page': kilobytes(bundle, files(first)),
        explore: kilobytes(
          bundle,
          files((chunk) => chunk.isEntry || ['Explore', 'editor'].includes(chunk.name)),
        ),
      };
      for (const [what, size] of Object.entries(sizes)) {
        const most = KB_MAX[what as keyof typeof KB_MAX];
        console.log(`${what}: ${size.toFixed(0)} kB with gzip, of ${most}`);
        if (size > most)
          throw new Error(`${what} needs ${size.toFixed(0)} kB, over the budget of ${most} kB`);
      }
    },
  };
}

/** Writes each file once more, compressed, when all others are done with it. */
function brotli(): Plugin {
  return {
    name: 'brotli',
    apply: 'build',
    writeBundle: {
      order: 'post',
      handler({ dir = '' }, bundle) {
        for (const name of Object.keys(bundle)) {
          const file = join(dir, name);
          writeFileSync(`${file}.br`, brotliCompressSync(readFileSync(file)));
        }
      },
    },
  };
}

export default defineConfig({
  // Pages also work below a path of a proxy.
  base: './',
  plugins: [svelte(), budget(), brotli()],
  build: {
    outDir: 'dist/pages',
    emptyOutDir: true,
    assetsDir: 'ui',
    assetsInlineLimit: 0,
    target: 'es2022',
    license: { fileName: 'ui/licences.txt' },
  },
  server: { proxy: { '^/(api|am|config|demo|-)/': 'http://127.0.0.1:9090' } },
  test: { environment: 'happy-dom', include: ['src/**/*.test.ts'] },
});
