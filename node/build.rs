//! Rebuilds the crate when the web UI in `ui/` or the dashboards change. It builds nothing itself, so that
//! Saturn compiles without Node.js.

fn main() {
    println!("cargo::rerun-if-changed=../ui/dist");
    println!("cargo::rerun-if-changed=../deploy/dashboards");
}
