/** The unsaved changes of a dashboard, which can be undone and redone. */
import { asList, type DashboardJson } from './grafana';
import { expandRows, nestCollapsedRows } from './layout';

const STEPS_MAX = 200;

export class Draft {
  #original = $state.raw<DashboardJson>();
  #steps: DashboardJson[];
  #position = $state(0);
  #lastField: string | undefined;

  /** `isRestored` means that even the unchanged draft differs from the current version. */
  constructor(dashboard: DashboardJson, isRestored = false) {
    const first = { ...dashboard, panels: expandRows(asList(dashboard.panels)) };
    this.#original = isRestored ? undefined : first;
    this.#steps = $state.raw([first]);
  }

  /** The dashboard with all rows expanded. */
  get dashboard(): DashboardJson {
    return this.#steps[this.#position]!;
  }

  /** The dashboard as it is saved. */
  get json(): DashboardJson {
    return { ...this.dashboard, panels: nestCollapsedRows(asList(this.dashboard.panels)) };
  }

  get isChanged(): boolean {
    return this.dashboard !== this.#original;
  }

  get canUndo(): boolean {
    return this.#position > 0;
  }

  get canRedo(): boolean {
    return this.#position < this.#steps.length - 1;
  }

  /** Consecutive changes of the same `field`, such as the letters of a title, are one step. */
  change(changes: DashboardJson, field?: string): void {
    const isContinued = field !== undefined && field === this.#lastField;
    const earlier = this.#steps.slice(0, this.#position + (isContinued ? 0 : 1));

    this.#steps = [...earlier.slice(-STEPS_MAX), { ...this.dashboard, ...changes }];
    this.#position = this.#steps.length - 1;
    this.#lastField = field;
  }

  /** Makes a step the one that is stored. */
  markSaved(dashboard: DashboardJson): void {
    this.#original = dashboard;
  }

  undo(): void {
    if (this.canUndo) this.#position -= 1;
    this.#lastField = undefined;
  }

  redo(): void {
    if (this.canRedo) this.#position += 1;
    this.#lastField = undefined;
  }
}
