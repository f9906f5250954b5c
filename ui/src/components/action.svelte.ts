/** Runs what a button starts, once at a time, and keeps its error. */
import { ApiError, describeError } from '../api/client';

/** An error in the value of one field of a form. */
export class FieldError extends Error {
  constructor(
    readonly field: string,
    message: string,
  ) {
    super(message);
  }
}

/** Reads the value of a field, and attributes an error to it. */
export function inField<T>(field: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw new FieldError(field, describeError(error));
  }
}

/** The server names an invalid parameter, and fields are named like parameters. */
function fieldOf(error: unknown): string | undefined {
  if (error instanceof FieldError) return error.field;
  return /^invalid parameter "([^"]+)"/.exec(describeError(error))?.[1];
}

export class Action {
  isRunning = $state(false);
  /** With `isUncertain`, the server may have done the work although it did not say so. */
  error = $state.raw<{ message: string; field?: string; isUncertain?: boolean }>();

  /** Returns whether `work` has run and succeeded. */
  run = async (work: () => unknown): Promise<boolean> => {
    if (this.isRunning) return false;
    this.isRunning = true;
    this.error = undefined;
    try {
      await work();
      return true;
    } catch (error) {
      const isUncertain = error instanceof ApiError && (error.status === 0 || error.status >= 500);
      this.error = { message: describeError(error), field: fieldOf(error), isUncertain };
      return false;
    } finally {
      this.isRunning = false;
    }
  };
}
