//! Finds the tenant of a file below `tenants/NAME/`.

use std::path::{Component, Path};

use crate::documents::InputFile;

/// The names that follow `tenants` in the path of a file's folder, outermost first.
fn names_in(file: &Path) -> Vec<String> {
    let mut folders = Vec::new();
    for component in file.parent().into_iter().flat_map(Path::components) {
        match component {
            Component::Normal(name) => folders.push(name.to_string_lossy()),
            Component::ParentDir => _ = folders.pop(),
            _ => {}
        }
    }
    folders.windows(2).filter(|pair| pair[0] == "tenants").map(|pair| pair[1].to_string()).collect()
}

/// The tenant whose folder is below the folder that was given.
pub(super) fn below_argument(file: &InputFile) -> Option<String> {
    names_in(file.below.as_ref()?).into_iter().next()
}

/// The tenant whose folder the argument leads into, as `tenants/shop/alerts.yml` and `tenants/shop` do. A folder with
/// its own tenants belongs to none, wherever it is.
pub(super) fn of_argument(file: &InputFile, all: &[InputFile]) -> Option<String> {
    let name = names_in(&file.path).pop().filter(|_| below_argument(file).is_none())?;
    (!is_beside_tenants(file, all)).then_some(name)
}

/// Like [`of_argument`], but also finds a tenant's folder in the working directory.
pub(super) fn around_argument(file: &InputFile, all: &[InputFile]) -> Option<String> {
    let path = std::path::absolute(&file.path).ok()?;
    let name = names_in(&path).pop().filter(|_| below_argument(file).is_none())?;
    (!is_beside_tenants(file, all)).then_some(name)
}

fn is_beside_tenants(file: &InputFile, all: &[InputFile]) -> bool {
    all.iter().any(|other| argument(other) == argument(file) && below_argument(other).is_some())
}

/// The file or folder that was given.
fn argument(file: &InputFile) -> Option<&Path> {
    file.path.ancestors().nth(file.below.iter().flatten().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_can_lead_into_the_folder_of_a_tenant() {
        let file = |path: &str, below: Option<&str>| InputFile {
            path: path.into(),
            below: below.map(Into::into),
            bytes: Vec::new(),
        };
        let others = [file("/tenants/bob/m/tenants/a/x.yml", Some("tenants/a/x.yml"))];
        for (path, below, expected) in [
            ("m/tenants/a/x.yml", None, Some("a")),
            ("m/tenants/a/rules/x.yml", Some("x.yml"), Some("a")),
            ("m/tenants/a/x.yml", Some("a/x.yml"), Some("a")),
            ("m/tenants/a/../b/x.yml", None, Some("b")),
            ("m/tenants/x.yml", None, None),
            ("/tenants/bob/m/tenants/a/x.yml", None, Some("a")),
            ("/tenants/bob/m/x.yml", Some("x.yml"), None),
        ] {
            assert_eq!(of_argument(&file(path, below), &others).as_deref(), expected, "{path}");
        }
    }
}
