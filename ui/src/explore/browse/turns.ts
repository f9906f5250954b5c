/** Limits how many small graphs query at once, so that browsing does not use up the tenant's query limits. */

const RUNNING_MAX = 4;

let running = 0;
const waiting: (() => void)[] = [];

export async function inTurn<T>(task: () => Promise<T>): Promise<T> {
  if (running < RUNNING_MAX) running += 1;
  else await new Promise<void>((resolve) => waiting.push(resolve));

  try {
    return await task();
  } finally {
    const next = waiting.shift();
    if (next) next();
    else running -= 1;
  }
}
