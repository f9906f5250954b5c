/**
 * Configuration of the end-to-end tests, which drive a real browser against a real server.
 *
 * `make test-full` starts the servers. To run a test by hand, pass the URL of a server:
 * `SATURN_URL=http://127.0.0.1:9090/ npm run e2e -- explore`.
 */
import { defineConfig } from 'vitest/config';

export default defineConfig({
  test: {
    include: ['e2e/**/*.test.ts'],
    fileParallelism: false,
    testTimeout: 120_000,
    hookTimeout: 30_000,
  },
});
