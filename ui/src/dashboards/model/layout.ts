/** Dashboard grid layout: collapsible rows, repeated panels and moving panels. */
import { asList, type PanelJson, type GridPos } from './grafana';
import { ALL, type Variable, type VariableValues } from './variables';

export const COLUMNS = 24;
/** How often a panel or a row is repeated at most. */
export const REPEATS_MAX = 500;

export interface LayoutItem {
  key: string;
  panel: PanelJson;
  position: GridPos;
  /** Variable values, narrowed to one value for a repeated panel. */
  values: VariableValues;
  /** Whether the row is collapsed. Always false for other panels. */
  isCollapsed: boolean;
}

interface Section {
  row?: PanelJson;
  panels: PanelJson[];
}

export const gridPosOf = (panel: PanelJson): GridPos => ({ x: 0, y: 0, w: 12, h: 8, ...panel.gridPos });
const inOrder = (panels: PanelJson[]) =>
  panels.toSorted((a, b) => gridPosOf(a).y - gridPosOf(b).y || gridPosOf(a).x - gridPosOf(b).x);

/** Splits panels into sections. A row contains its nested panels and the panels that follow it. */
function sectionsOf(panels: PanelJson[]): Section[] {
  const sections: Section[] = [{ panels: [] }];
  for (const panel of inOrder(panels)) {
    if (panel.type === 'row') sections.push({ row: panel, panels: inOrder(asList(panel.panels)) });
    else sections.at(-1)?.panels.push(panel);
  }
  return sections;
}

const repeatsOf = ({ selected, options }: Variable) => (selected.includes(ALL) ? options : selected);

/** Returns one set of variable values for each selected value of the repeat variable `name`. */
function repeatValues(values: VariableValues, name: string | null | undefined): VariableValues[] {
  const variable = name ? values[name] : undefined;
  if (!name || !variable) return [values];
  const selected = repeatsOf(variable).slice(0, REPEATS_MAX);
  if (!selected.length) return [values];
  return selected.map((value) => ({ ...values, [name]: { ...variable, selected: [value] } }));
}

/** The names of the variables with more values than their panels or rows are repeated for. */
export function truncatedRepeats(panels: PanelJson[], values: VariableValues): string[] {
  const names = new Set(
    panels.flatMap((panel) => [panel, ...asList(panel.panels)]).map(({ repeat }) => repeat),
  );
  const isTruncated = (variable: Variable) =>
    repeatsOf(variable).length > REPEATS_MAX || (variable.isTruncated && variable.selected.includes(ALL));
  return Object.keys(values).filter((name) => names.has(name) && isTruncated(values[name]!));
}

/** Positions the panels. `toggled` has the keys of the rows that the user has toggled, or is null to open all. */
export function layout(
  panels: PanelJson[],
  values: VariableValues,
  toggled: Set<string> | null,
): LayoutItem[] {
  const items: LayoutItem[] = [];
  let top = 0;
  sectionsOf(panels).forEach(({ row, panels }, sectionIndex) => {
    repeatValues(values, row?.repeat).forEach((values, rowCopy) => {
      const key = `row-${row?.id ?? sectionIndex}-${rowCopy}`;
      const isCollapsed = row && toggled ? Boolean(row.collapsed) !== toggled.has(key) : false;
      if (row)
        items.push({ key, panel: row, position: { x: 0, y: top++, w: COLUMNS, h: 1 }, values, isCollapsed });
      if (isCollapsed || !panels.length) return;
      /** The lowest used line of each column. As in Grafana, a panel goes as far up as it can. */
      const bottoms = new Array<number>(COLUMNS).fill(top);
      panels.forEach((panel, index) => {
        const position = gridPosOf(panel);
        const copies = repeatValues(values, panel.repeat);
        const perRow =
          !panel.repeat || panel.repeatDirection === 'v'
            ? 1
            : Math.min(copies.length, Number(panel.maxPerRow) || 4);
        const width =
          panel.repeat && panel.repeatDirection !== 'v'
            ? Math.floor(COLUMNS / Math.max(1, perRow))
            : position.w;
        copies.forEach((values, copy) => {
          const x = panel.repeat && panel.repeatDirection !== 'v' ? (copy % perRow) * width : position.x;
          const y = Math.max(top, ...bottoms.slice(x, x + width));
          bottoms.fill(y + position.h, x, x + width);
          items.push({
            key: `panel-${panel.id ?? index}-${rowCopy}-${copy}`,
            panel,
            position: { x, y, w: width, h: position.h },
            values,
            isCollapsed: false,
          });
        });
      });
      top = Math.max(...bottoms);
    });
  });
  return items;
}

/** Takes the panels out of collapsed rows and gives them room, so that all can be edited. */
export function expandRows(panels: PanelJson[]): PanelJson[] {
  let top = 0;
  return sectionsOf(panels).flatMap(({ row, panels }) => {
    const header = row ? [{ ...row, panels: [], gridPos: { x: 0, y: top++, w: COLUMNS, h: 1 } }] : [];
    const shift = top - Math.min(...panels.map((panel) => gridPosOf(panel).y));
    const moved = panels.map((panel) => ({
      ...panel,
      gridPos: { ...gridPosOf(panel), y: gridPosOf(panel).y + shift },
    }));
    top = Math.max(top, ...moved.map(({ gridPos }) => gridPos.y + gridPos.h));
    return [...header, ...moved];
  });
}

/** Puts the panels of collapsed rows into them, as Grafana saves them. */
export const nestCollapsedRows = (panels: PanelJson[]): PanelJson[] =>
  sectionsOf(panels).flatMap(({ row, panels }) =>
    row?.collapsed ? [{ ...row, panels }] : [...(row ? [row] : []), ...panels],
  );

const unusedId = (panels: PanelJson[]) => Math.max(0, ...panels.map(({ id }) => id ?? 0)) + 1;

/** Adds a panel or a row at the bottom of expanded panels. */
export function withPanel(panels: PanelJson[], panel: PanelJson): PanelJson[] {
  const y = Math.max(0, ...panels.map(gridPosOf).map(({ y, h }) => y + h));
  const size = panel.type === 'row' ? { w: COLUMNS, h: 1 } : { w: 12, h: 8 };
  return [...panels, { ...panel, id: unusedId(panels), gridPos: { x: 0, y, ...size } }];
}

/** Adds a copy of a panel directly below it. */
export function withCopy(panels: PanelJson[], panel: PanelJson): PanelJson[] {
  const position = gridPosOf(panel);
  const y = position.y + position.h;
  // Everything below moves together, so that each panel stays in its row.
  const shifted = panels.map((other) => {
    const gridPos = gridPosOf(other);
    return gridPos.y < y ? other : { ...other, gridPos: { ...gridPos, y: gridPos.y + position.h } };
  });

  const title = panel.title && `${panel.title} (copy)`;
  return [...shifted, { ...panel, id: unusedId(panels), title, gridPos: { ...position, y } }];
}

const overlap = (a: GridPos, b: GridPos) =>
  a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h;

/** Moves one panel, pushes overlapping panels down, and then moves all panels up as far as possible. */
export function arrange(positions: GridPos[], moved: number, target: GridPos): GridPos[] {
  const w = Math.min(COLUMNS, Math.max(2, target.w));
  const clamped = {
    w,
    h: Math.max(1, target.h),
    x: Math.min(COLUMNS - w, Math.max(0, target.x)),
    y: Math.max(0, target.y),
  };
  const order = positions.map((position, index) => ({
    index,
    position: index === moved ? clamped : { ...position },
  }));
  order.sort(
    (a, b) =>
      Number(b.index === moved) - Number(a.index === moved) ||
      a.position.y - b.position.y ||
      a.position.x - b.position.x,
  );
  const placed: GridPos[] = [];
  for (const { position } of order) {
    while (placed.some((other) => overlap(position, other))) position.y += 1;
    placed.push(position);
  }
  const settled: GridPos[] = [];
  for (const position of placed.toSorted((a, b) => a.y - b.y || a.x - b.x)) {
    while (position.y > 0 && !settled.some((other) => overlap({ ...position, y: position.y - 1 }, other)))
      position.y -= 1;
    settled.push(position);
  }
  const result = [...positions];
  for (const { index, position } of order) result[index] = position;
  return result;
}
