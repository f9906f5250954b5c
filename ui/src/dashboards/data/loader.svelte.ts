/** Loads the data of a panel, and keeps track of whether it is current. */
import { describeError } from '../../api/client';
import type { PanelData } from './data';

/** After this time without a response, the data on screen counts as outdated. */
const OUTDATED_AFTER_MS = 3000;

export class PanelLoader {
  data = $state.raw<PanelData>();
  errorMessage = $state('');
  isLoading = $state(false);
  /** Whether `data` answers an earlier request than the one that is taking long. */
  isOutdated = $state(false);

  #running: { inputs: unknown[]; controller: AbortController } | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;

  /**
   * Starts a request, unless one with the same `inputs` is running. Otherwise, a query that takes longer than the
   * refresh interval would never finish.
   */
  async load(inputs: unknown[], request: (signal: AbortSignal) => Promise<PanelData>): Promise<void> {
    if (this.#running?.inputs.every((input, index) => input === inputs[index])) return;

    this.#running?.controller.abort();
    const controller = new AbortController();
    this.#running = { inputs, controller };
    this.#timer ??= setTimeout(() => (this.isOutdated = true), OUTDATED_AFTER_MS);
    this.isLoading = true;

    const outcome = await request(controller.signal).then(
      (data) => ({ data, errorMessage: '' }),
      (error) => ({ data: undefined, errorMessage: describeError(error) }),
    );
    if (controller.signal.aborted) return;

    this.stop();
    this.data = outcome.data;
    this.errorMessage = outcome.errorMessage;
    this.isOutdated = false;
  }

  stop(): void {
    this.#running?.controller.abort();
    clearTimeout(this.#timer);
    this.#running = undefined;
    this.#timer = undefined;
    this.isLoading = false;
  }
}
