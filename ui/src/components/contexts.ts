/** How fields find their form, and forms their dialog. */
import { getContext, setContext } from 'svelte';
import type { Action } from './action.svelte';

export interface DialogContext {
  /** Each returns whether a form has unsaved input. */
  guards: Set<() => boolean>;
  /** Closes the dialog, unless the user wants to keep the input. */
  requestClose: () => void;
}

const DIALOG = Symbol('dialog');
const FORM = Symbol('form');

export const setDialog = (dialog: DialogContext): DialogContext => setContext(DIALOG, dialog);
export const getDialog = (): DialogContext | undefined => getContext(DIALOG);
export const setFormAction = (action: Action): Action => setContext(FORM, action);
export const getFormAction = (): Action | undefined => getContext(FORM);
