//! Runs the fuzz targets on their seeds, and on the same mutations of them in every run.

use saturn_ruler::fuzz;
use saturn_test_support::fuzz::inputs;

fn run(name: &str, count: usize, target: fn(&[u8])) {
    inputs(name, count).iter().for_each(|input| fuzz::with_budget(|| target(input)));
}

#[test]
fn template_properties_hold() {
    run("template", 2000, fuzz::template);
}

#[test]
fn rule_file_properties_hold() {
    run("rules", 1500, fuzz::rule_file);
}

#[test]
fn alertmanager_config_properties_hold() {
    run("alertmanager", 300, fuzz::alertmanager_config);
}
