//! Test bucket for the archive: a local directory, or a SeaweedFS bucket under `make long NAME=archive-s3`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::ObjectStore;
use tempfile::TempDir;

pub(super) struct Bucket {
    store: Option<ObjectStore>,
    dir: TempDir,
}

impl Bucket {
    pub(super) async fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let store =
            if ObjectStore::wants_seaweedfs() { Some(ObjectStore::start(dir.path()).await?) } else { None };
        Ok(Self { store, dir })
    }

    /// The value of `--archive.url`.
    pub(super) fn url(&self) -> String {
        match self.store {
            Some(_) => format!("s3://{}", ObjectStore::BUCKET),
            None => self.dir.path().display().to_string(),
        }
    }

    pub(super) fn environment(&self) -> Vec<(String, String)> {
        self.store.as_ref().map(ObjectStore::environment).unwrap_or_default()
    }

    fn http_url(&self) -> Option<String> {
        self.store.as_ref().map(|store| format!("http://{}/{}", store.address(), ObjectStore::BUCKET))
    }

    /// All objects, by name.
    pub(super) async fn contents(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        self.objects_in("").await
    }

    async fn objects_in(&self, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>> {
        let root = self.dir.path();
        let Some(url) = self.http_url() else { return files(root, &root.join(prefix)) };
        let listing = reqwest::get(format!("{url}?list-type=2&prefix={prefix}"))
            .await?
            .error_for_status()?
            .text()
            .await?;
        ensure!(listing.contains("<IsTruncated>false"), "the listing is incomplete");
        let mut objects = BTreeMap::new();
        for entry in listing.split("<Key>").skip(1) {
            let (name, _) = entry.split_once("</Key>").context("the end of a key")?;
            let bytes = reqwest::get(format!("{url}/{name}")).await?.error_for_status()?.bytes().await?;
            objects.insert(name.to_owned(), bytes.to_vec());
        }
        Ok(objects)
    }

    pub(super) async fn overwrite(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let Some(url) = self.http_url() else {
            return Ok(std::fs::write(self.dir.path().join(name), bytes)?);
        };
        reqwest::Client::new()
            .put(format!("{url}/{name}"))
            .body(bytes.to_vec())
            .send()
            .await?
            .error_for_status()?;
        Ok(())
    }

    /// Copies the objects with a prefix into a directory.
    pub(super) async fn download(&self, prefix: &str, dir: &Path) -> Result<()> {
        for (name, bytes) in self.objects_in(prefix).await? {
            let path = dir.join(name);
            std::fs::create_dir_all(path.parent().context("a folder")?)?;
            std::fs::write(path, bytes)?;
        }
        Ok(())
    }
}

fn files(root: &Path, dir: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(root, &path)?);
        } else {
            found.insert(path.strip_prefix(root)?.display().to_string(), std::fs::read(&path)?);
        }
    }
    Ok(found)
}
