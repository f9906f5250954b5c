//! The table of the README: Saturn beside VictoriaMetrics, on one node and as a cluster.

const HEADER: &str = "| | Saturn, 1 node | VictoriaMetrics, 1 node | Ratio | Saturn cluster | VictoriaMetrics cluster | Ratio |\n\
                      |---|---|---|---|---|---|---|\n";

/// The direction in which a figure improves.
#[derive(Clone, Copy, Debug)]
pub enum Better {
    /// As for a rate.
    Higher,
    /// As for a latency or a size.
    Lower,
}

/// A Markdown table, in which the figures where Saturn is worse are bold.
#[derive(Debug, Default)]
pub struct ComparisonTable {
    rows: Vec<String>,
}

impl ComparisonTable {
    /// Adds a row. The figures are in the order of the columns, and the last ones may be missing.
    pub fn add(&mut self, title: &str, better: Better, figures: &[f64]) {
        let (one_node, cluster) = figures.split_at(figures.len().min(2));
        self.rows.push(format!("| {title} | {} | {} |\n", cells(one_node, better), cells(cluster, better)));
    }

    /// Returns the table.
    pub fn to_markdown(&self) -> String {
        HEADER.to_owned() + &self.rows.concat()
    }
}

/// The cells of Saturn, its peer and their ratio.
fn cells(figures: &[f64], better: Better) -> String {
    match *figures {
        [saturn, peer] => {
            let is_worse = match better {
                Better::Higher => saturn < peer,
                Better::Lower => saturn > peer,
            };
            let bold = if is_worse { "**" } else { "" };
            format!("{bold}{}{bold} | {} | {bold}{:.2}{bold}", rounded(saturn), rounded(peer), saturn / peer)
        }
        [saturn] => format!("{} | |", rounded(saturn)),
        _ => "| |".to_owned(),
    }
}

fn rounded(figure: f64) -> String {
    let decimals = match figure {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{figure:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worse_figures_are_bold_and_missing_ones_are_empty() {
        let mut table = ComparisonTable::default();
        table.add("Rate", Better::Higher, &[700.0, 350.0, 50.0, 100.0]);
        table.add("Time", Better::Lower, &[0.8, 0.5, 2.7]);
        table.add("Size", Better::Lower, &[1.0, 2.0]);

        let expected = [
            "| Rate | 700 | 350 | 2.00 | **50.0** | 100 | **0.50** |\n",
            "| Time | **0.80** | 0.50 | **1.60** | 2.70 | | |\n",
            "| Size | 1.00 | 2.00 | 0.50 | | | |\n",
        ];
        assert_eq!(table.rows, expected);
    }
}
