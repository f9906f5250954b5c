/** What happened besides, such as deployments. */
import type { Mark } from '../charts/options';
import type { Range } from '../time.svelte';
import { get } from './client';

interface Event {
  time: string;
  detail: string;
}

export async function marksWithin({ start, end }: Range, signal?: AbortSignal): Promise<Mark[]> {
  try {
    const { data } = await get<{ events: Event[] }>('api/v1/marks', { start, end, limit: 100 }, signal);
    return data.events.map(({ time, detail }) => ({ time: Date.parse(time) / 1000, text: detail }));
  } catch {
    // A graph is worth showing without them.
    return [];
  }
}
