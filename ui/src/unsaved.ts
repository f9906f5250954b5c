/** Asks before unsaved changes are lost. */

const guards = new Set<() => boolean>();
export const hasChanges = () => [...guards].some((isChanged) => isChanged());

addEventListener('beforeunload', (event) => hasChanges() && event.preventDefault());

/** Protects an editor while `isChanged` returns true. Returns a function that ends the protection. */
export function guardChanges(isChanged: () => boolean): () => void {
  guards.add(isChanged);
  return () => guards.delete(isChanged);
}

export const confirmDiscard = (question = 'Discard your unsaved changes?'): boolean => confirm(question);

/** Returns whether the current page may be replaced. */
export const mayLeave = (): boolean => !hasChanges() || confirmDiscard();
