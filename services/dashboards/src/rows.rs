//! Converts the layout before Grafana 5, in which rows are 12 spans wide, to the grid.

use serde_json::{Value, json};

use crate::json::{fill, into_items, is_empty, items, number, take, visit_panels};

const COLUMNS: u32 = 24;
/// The height of a grid cell with its gap.
const CELL_PIXELS: f64 = 38.0;
const ROW_PIXELS: f64 = 250.0;
const DEFAULT_SPAN: f64 = 4.0;

fn cells(pixels: f64) -> u32 {
    (pixels / CELL_PIXELS).ceil().clamp(3.0, 200.0) as u32
}

pub(crate) fn to_grid(dashboard: &mut Value) {
    let mut rows = into_items(take(dashboard, "rows"));
    if rows.is_empty() || !items(&dashboard["panels"]).is_empty() {
        return;
    }
    rows.retain(|row| is_empty(&row["repeatRowId"]));
    // A header owns all panels up to the next one, so either all rows have one or none.
    let has_headers =
        rows.iter().any(|row| ["showTitle", "collapse", "repeat"].iter().any(|key| !is_empty(&row[*key])));
    let (mut all, mut top) = (Vec::new(), 0);
    for mut row in rows {
        let mut header =
            json!({"type": "row", "gridPos": {"x": 0, "y": top, "w": COLUMNS, "h": 1}, "panels": []});
        let is_collapsed = row["collapse"] == true;
        let (mut panels, bottom) = place(&mut row, top + u32::from(has_headers));
        top = if is_collapsed { top + 1 } else { bottom };
        if has_headers {
            fill(&mut header, "title", take(&mut row, "title"));
            fill(&mut header, "repeat", take(&mut row, "repeat"));
            fill(&mut header, "collapsed", is_collapsed);
            if is_collapsed {
                header["panels"] = std::mem::take(&mut panels).into();
            }
            all.push(header);
        }
        all.append(&mut panels);
    }
    dashboard["panels"] = all.into();
}

/// Takes the panels of a row and positions them. Returns them with the line below the last one.
fn place(row: &mut Value, top: u32) -> (Vec<Value>, u32) {
    let row_height = number(&row["height"]).unwrap_or(ROW_PIXELS);
    let mut panels = into_items(take(row, "panels"));
    panels.retain(|panel| panel.is_object() && is_empty(&panel["repeatPanelId"]));
    let (mut x, mut y, mut bottom) = (0, top, top);
    for panel in &mut panels {
        let span = number(&take(panel, "span")).filter(|span| *span > 0.0).unwrap_or(DEFAULT_SPAN);
        let w = (span * 2.0).clamp(1.0, COLUMNS.into()) as u32;
        let h = cells(number(&take(panel, "height")).unwrap_or(row_height));
        if x + w > COLUMNS {
            (x, y) = (0, bottom);
        }
        panel["gridPos"] = json!({"x": x, "y": y, "w": w, "h": h});
        let per_row = number(&take(panel, "minSpan"))
            .filter(|span| *span >= 1.0)
            .map(|span| (12.0 / span).max(1.0) as u32);
        fill(panel, "maxPerRow", per_row);
        (x, bottom) = (x + w, bottom.max(y + h));
    }
    (panels, bottom)
}

/// Grafana saves the copies of repeated panels and rows, which the web UI generates again.
pub(crate) fn remove_repeated_copies(dashboard: &mut Value) {
    let mut remove = |parent: &mut Value| {
        if let Some(panels) = parent.get_mut("panels").and_then(Value::as_array_mut) {
            panels.retain(|panel| panel.is_object() && is_empty(&panel["repeatPanelId"]));
        }
    };
    remove(dashboard);
    visit_panels(dashboard, &mut remove);
}
