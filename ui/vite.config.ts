/**
 * Build configuration. `npm run build` writes files with hashed names, and compressed copies, for the server
 * to embed.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, gzipSync } from 'node:zlib';
import { svelte } from '@sveltejs/vite-plugin-svelte';
import type { Plugin, Rollup } from 'vite';
import { defineConfig } from 'vitest/config';

/** Size budgets in gzipped kilobytes for loading the Home page and the Explore page. */
const KB_MAX = { 'first page': 100, explore: 300 };

/** Returns a chunk and everything that it imports, including CSS. */
function withImports(bundle: Rollup.OutputBundle, name: string, visited = new Set<string>()): Set<string> {
  const chunk = bundle[name];
  if (visited.has(name) || chunk?.type !== 'chunk') return visited;
  visited.add(name);
  chunk.imports.forEach((other) => withImports(bundle, other, visited));
  chunk.viteMetadata?.importedCss.forEach((style) => visited.add(style));
  return visited;
}

function kilobytes(bundle: Rollup.OutputBundle, files: Set<string>): number {
  let bytes = 0;
  for (const file of files) {
    const output = bundle[file];
    if (output) bytes += gzipSync(output.type === 'chunk' ? output.code : output.source, { level: 9 }).length;
  }
  return bytes / 1000;
}

/** Plugin that fails the build if it exceeds a size budget. */
function budget(): Plugin {
  return {
    name: 'budget',
    apply: 'build',
    writeBundle(_, bundle) {
      const chunks = Object.values(bundle).filter((output) => output.type === 'chunk');
      const files = (isIncluded: (chunk: Rollup.OutputChunk) => boolean) =>
        chunks
          .filter(isIncluded)
          .reduce((all, chunk) => withImports(bundle, chunk.fileName, all), new Set<string>());
      const isFirstPage = (chunk: Rollup.OutputChunk) => chunk.isEntry || chunk.name === 'Home';
      const sizes = {
        'first page': kilobytes(bundle, files(isFirstPage)),
        explore: kilobytes(
          bundle,
          files((chunk) => chunk.isEntry || ['Explore', 'editor'].includes(chunk.name)),
        ),
      };
      for (const [page, size] of Object.entries(sizes)) {
        const limit = KB_MAX[page as keyof typeof KB_MAX];
        console.log(`${page}: ${size.toFixed(0)} kB with gzip, of ${limit}`);
        if (size > limit)
          throw new Error(`${page} needs ${size.toFixed(0)} kB, over the budget of ${limit} kB`);
      }
    },
  };
}

/** Plugin that writes a Brotli copy of every output file, after all other plugins have run. */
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
  // Relative URLs let the web UI work behind a proxy with a path prefix.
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
