/** Asks the user before a change of settings by which stored samples would expire. */
import { ApiError, post, type Parameters } from '../api/client';

const ERROR_ID = '(err-saturn-samples-would-expire)';

/** Posts a change, and repeats it with the user's consent if the server requires that. Returns nothing without consent. */
export async function postWithConsent<T>(path: string, change: Parameters): Promise<T | undefined> {
  try {
    return (await post<T>(path, change)).data;
  } catch (error) {
    if (!(error instanceof ApiError && error.message.endsWith(ERROR_ID))) throw error;
    if (!confirm(`${error.message}\n\nPermanently delete these samples?`)) return undefined;
    return (await post<T>(path, { ...change, confirm: 'true' })).data;
  }
}
