//! Converts the files that earlier releases have left in a data directory, before anything reads them.
//!
//! Each step replaces its file atomically, does nothing the second time, and leaves a form that the last release reads.

use std::path::Path;

use saturn_encryption::Encryption;
use saturn_ring::LossCause;
use serde_json::{Map, Value, json};

use crate::membership::losses;
use crate::runtime::files::replace_file;
use crate::runtime::state_files;

pub(super) fn run(dir: &Path, encryption: &Encryption) -> anyhow::Result<()> {
    positions(&dir.join("positions.json"))?;
    losses(&dir.join(losses::FILE), encryption)
}

/// Releases up to 0.3.0 wrote only the list of remembered positions.
fn positions(file: &Path) -> anyhow::Result<()> {
    let Some(remembered) = state_files::load_optional::<Vec<Value>>(file) else { return Ok(()) };
    replace_file(file, &state_files::encode(&json!({"remembered": remembered, "saved": []})))
}

/// Releases up to 0.3.0 stored only that a loss is pending, so it may affect all shards.
fn losses(file: &Path, encryption: &Encryption) -> anyhow::Result<()> {
    // The reader of the file deals with damage.
    let Ok(Some(stored)) = state_files::load_either::<Map<String, Value>>(file, encryption) else {
        return Ok(());
    };
    if stored.get("is_lacking") != Some(&Value::Bool(true)) || stored.contains_key("disk") {
        return Ok(());
    }

    let former = stored.get("former").filter(|former| !former.is_null());
    let cause = if former.is_some() { LossCause::RolledBack } else { LossCause::NewDisk };
    let current =
        json!({"noticed": stored.get("noticed").unwrap_or(&json!(0)), "former": former, "disk": [cause]});
    state_files::store_twice(file, &current, encryption).map(drop)
}

#[cfg(test)]
mod tests {
    use saturn_ring::NodeId;

    use super::*;
    use crate::membership::losses::LocalLosses;

    fn migrated(name: &str, text: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(name), text).unwrap();
        for _ in 0..2 {
            run(dir.path(), &Encryption::default()).unwrap();
        }
        dir
    }

    #[test]
    fn a_list_of_positions_is_remembered() {
        let dir = migrated("positions.json", r#"[["a", "id", 3, 4]]"#);
        let file: Value = state_files::load_optional(&dir.path().join("positions.json")).unwrap();
        assert_eq!([&file["remembered"], &file["saved"]], [&json!([["a", "id", 3, 4]]), &json!([])]);
    }

    #[test]
    fn an_unfinished_repair_affects_all_shards() {
        for is_lacking in [true, false] {
            let dir = migrated(losses::FILE, &format!(r#"{{"noticed": 3, "is_lacking": {is_lacking}}}"#));
            let losses =
                LocalLosses::open(dir.path(), &NodeId::new("a").unwrap(), Encryption::default()).unwrap();
            assert_eq!((losses.noticed(), losses.affects_all_shards()), (3, is_lacking));
        }
    }
}
