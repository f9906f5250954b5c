/** Conditional writes, which the server rejects if the document is not the one that the editor has loaded. */
import { ApiError, send } from './client';

export interface Tagged {
  text: string;
  /** The `ETag`. A document that does not exist has none. */
  tag?: string;
}

export async function readTagged(path: string): Promise<Tagged> {
  const response = await send(path);
  return { text: await response.text(), tag: response.headers.get('ETag') ?? undefined };
}

/** Like `readTagged`, but a document that does not exist is empty. */
export function readIfExists(path: string): Promise<Tagged> {
  return readTagged(path).catch((error: unknown) => {
    if (error instanceof ApiError && error.status === 404) return { text: '' };
    throw error;
  });
}

/** Stores YAML in place of the document with this tag. Without a tag, there must be no such document. */
export function writeIf(path: string, tag: string | undefined, body: string): Promise<Response> {
  const condition: Record<string, string> = tag ? { 'If-Match': tag } : { 'If-None-Match': '*' };
  return send(path, { method: 'POST', body, headers: { 'Content-Type': 'application/yaml', ...condition } });
}

export function deleteIf(path: string, tag: string | undefined): Promise<Response> {
  return send(path, { method: 'DELETE', headers: tag ? { 'If-Match': tag } : {} });
}

/** Whether the server has refused a change because the stored state is not the expected one. */
export const isConflict = (error: unknown): boolean =>
  error instanceof ApiError && [409, 412].includes(error.status);
