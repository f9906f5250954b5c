/** Recognizes a conditional change that the server has refused. */
import { ApiError } from '../api/client';

/** Whether the stored value is no longer the one that the change expects. */
export const isConflict = (error: unknown): boolean => error instanceof ApiError && error.status === 409;
