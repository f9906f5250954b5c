//! Checks that the README of the Helm chart lists all values, as `values.yaml` describes them.

use std::path::Path;

use anyhow::{Context as _, Result};

use super::Finding;

const CHART: &str = "deploy/helm/saturn";

pub(super) fn check(root: &Path) -> Result<Vec<Finding>> {
    let read = |name: &str| {
        let path = root.join(CHART).join(name);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    };
    let table = table(&read("values.yaml")?);
    if read("README.md")?.contains(&table) {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::new(&format!("{CHART}/README.md"), 1, format!("must contain this table:\n{table}"))])
}

/// A row for each value. Its description is the comment above it that begins with `# --`.
fn table(values: &str) -> String {
    let mut table = String::from("| value | default | what it does |\n|---|---|---|\n");
    let (mut parents, mut description): (Vec<(usize, &str)>, _) = (Vec::new(), String::new());
    for line in values.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if let Some(comment) = text.strip_prefix('#') {
            let comment = comment.trim_start().trim_start_matches("-- ");
            description = format!("{description} {comment}").trim().to_owned();
            continue;
        }
        let Some((key, default)) = text.split_once(':') else { continue };
        parents.retain(|(of_parent, _)| *of_parent < indent);
        parents.push((indent, key));
        let default = default.trim();
        if !default.is_empty() {
            let path: Vec<&str> = parents.iter().map(|(_, key)| *key).collect();
            table.push_str(&format!("| `{}` | `{default}` | {description} |\n", path.join(".")));
        }
        description.clear();
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_paths_and_descriptions() {
        let values = "# -- Nodes.\nreplicas: 3\nimage:\n  # -- Where it is,\n  # without its tag.\n  repository: a\n  tag: \"\"\nb: {}\n";
        let rows = "| `replicas` | `3` | Nodes. |\n| `image.repository` | `a` | Where it is, without its tag. |\n\
                    | `image.tag` | `\"\"` |  |\n| `b` | `{}` |  |\n";
        assert!(table(values).ends_with(rows), "{}", table(values));
    }
}
