/** Dashboard grid layout: collapsible rows, repeated panels and moving panels. */
import { asList, type PanelJson, type GridPos } from './grafana';
import { ALL, type VariableValues } from './variables';

export const COLUMNS = 24;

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

/** Returns one set of variable values for each selected value of the repeat variable `name`. */
function repeatValues(values: VariableValues, name: string | null | undefined): VariableValues[] {
  const variable = name ? values[name] : undefined;
  if (!name || !variable) return [values];
  const selected = variable.selected.includes(ALL) ? variable.options : variable.selected;
  return selected.map((value) => ({ ...values, [name]: { ...variable, selected: [value] } }));
}

const startsCollapsed = (row: PanelJson) => Boolean(row.collapsed);

export function layout(panels: PanelJson[], values: VariableValues, toggled: Set<string>): LayoutItem[] {
  const items: LayoutItem[] = [];
  let top = 0;
  sectionsOf(panels).forEach(({ row, panels }, sectionIndex) => {
    repeatValues(values, row?.repeat).forEach((values, copy) => {
      const key = `${sectionIndex}-${copy}`;
      const isCollapsed = row ? startsCollapsed(row) !== toggled.has(key) : false;
      if (row)
        items.push({ key, panel: row, position: { x: 0, y: top++, w: COLUMNS, h: 1 }, values, isCollapsed });
      if (isCollapsed || !panels.length) return;
      const first = Math.min(...panels.map((panel) => gridPosOf(panel).y));
      let bottom = top;
      /** Vertical offsets that make space for repeated panels. */
      const shifts: { below: number; by: number }[] = [];
      panels.forEach((panel, index) => {
        const position = gridPosOf(panel);
        const offset = shifts.filter(({ below }) => position.y >= below).reduce((sum, { by }) => sum + by, 0);
        const copies = repeatValues(values, panel.repeat);
        const perRow =
          !panel.repeat || panel.repeatDirection === 'v'
            ? 1
            : Math.min(copies.length, Number(panel.maxPerRow ?? 4));
        const width =
          panel.repeat && panel.repeatDirection !== 'v'
            ? Math.floor(COLUMNS / Math.max(1, perRow))
            : position.w;
        copies.forEach((values, copy) => {
          const [column, line] = [copy % perRow, Math.floor(copy / perRow)];
          const copyPosition = {
            x: position.x + column * width,
            y: top + position.y - first + offset + line * position.h,
            w: width,
            h: position.h,
          };
          if (panel.repeat && panel.repeatDirection !== 'v') copyPosition.x = column * width;
          items.push({
            key: `${key}-${panel.id ?? index}-${copy}`,
            panel,
            position: copyPosition,
            values,
            isCollapsed: false,
          });
          bottom = Math.max(bottom, copyPosition.y + copyPosition.h);
        });
        const lines = Math.ceil(copies.length / perRow);
        if (lines > 1) shifts.push({ below: position.y + position.h, by: (lines - 1) * position.h });
      });
      top = bottom;
    });
  });
  return items;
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
