/// Journeys of people through the pages of a real server, in a real browser. `make test` starts the servers; by hand, give the
/// address of one: `SATURN_URL=http://127.0.0.1:9090/ npm run e2e -- explore`.
import { defineConfig } from 'vitest/config';

export default defineConfig({
  test: {
    include: ['e2e/**/*.test.ts'],
    fileParallelism: false,
    testTimeout: 120_000,
    hookTimeout: 30_000,
  },
});
