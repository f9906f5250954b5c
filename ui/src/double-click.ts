/** Keeps the second click of a double click from whatever the first one has moved under the pointer. */

let firstControl: Element | null = null;

export function guardSecondClick(event: MouseEvent): void {
  const control = event.target instanceof Element ? event.target.closest('button, a, dialog') : null;
  if (event.detail < 2) firstControl = control;
  if (!control || control === firstControl) return;

  event.preventDefault();
  event.stopPropagation();
}
