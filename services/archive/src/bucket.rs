//! The object store client of the archive: S3, Google Cloud Storage, Azure or a local directory.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::buffered::BufWriter;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    Attribute, BackoffConfig, ClientConfigKey, ObjectStore, ObjectStoreExt as _, ObjectStoreScheme, PutMode,
    PutOptions, PutPayload, RetryConfig, RetryError,
};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Semaphore, mpsc};
use url::Url;

use crate::cipher::Cipher;
use crate::error::{ArchiveError, LOOK_UP, response_of};
use crate::offline::OfflineObjects;

/// Timeout of one request. A part of a multipart upload has 10 MiB.
const REQUEST_MAX: Duration = Duration::from_secs(60);
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Limits on the number and duration of retries. They are low because a waiting caller has other work to
/// continue with.
const RETRIES: usize = 3;
const RETRY_MAX: Duration = Duration::from_secs(30);
const EXPECTED_URL: &str = "expected s3://, gs://, az:// or a directory path";

/// Maximum number of concurrent object reads, across all queries.
const READS_MAX: usize = 512;

/// The bytes of an object that is being uploaded, in order. The object is only created if the last message is
/// `None`.
pub type UploadParts = mpsc::Receiver<Option<Vec<u8>>>;

/// An object in a listing of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// The object's name.
    pub name: String,
    /// The object's size in bytes.
    pub bytes: u64,
    /// The time at which the object was written, by the store's clock.
    pub written_ms: i64,
}

/// Handle to the archive's object store, with its encryption keys. Clones share the client.
#[derive(Clone, Debug)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    cipher: Cipher,
    reads: Arc<Semaphore>,
    offline: Arc<OfflineObjects>,
}

/// Saturn's timeouts for the client of a store, unless its environment variables, such as `AWS_TIMEOUT`, set others.
fn timeouts(prefix: &str) -> impl Iterator<Item = (ClientConfigKey, String)> {
    let defaults = [(ClientConfigKey::Timeout, REQUEST_MAX), (ClientConfigKey::ConnectTimeout, CONNECT_MAX)];
    let is_unset = move |key: &ClientConfigKey| {
        std::env::var_os(format!("{prefix}_{}", key.as_ref().to_uppercase())).is_none()
    };
    defaults
        .into_iter()
        .filter(move |(key, _)| is_unset(key))
        .map(|(key, limit)| (key, format!("{}s", limit.as_secs())))
}

fn invalid_url(url: &str, reason: impl std::fmt::Display) -> ArchiveError {
    ArchiveError::Invalid(format!("invalid archive URL {url:?}: {reason}"))
}

impl Bucket {
    /// Creates a client without sending any request. `url` is `s3://BUCKET/PREFIX`, `gs://`, `az://`, or the
    /// path of a directory. Credentials and endpoints come from the environment variables that the clients of
    /// these stores use.
    ///
    /// # Errors
    /// `Invalid` if the URL is invalid, or if the directory cannot be created.
    pub fn open(url: &str, cipher: Cipher) -> Result<Self, ArchiveError> {
        let with_store = |store| Self {
            store,
            cipher,
            reads: Arc::new(Semaphore::new(READS_MAX)),
            offline: Arc::default(),
        };
        let invalid = |reason: String| invalid_url(url, reason);
        let directory = |path: &std::path::Path| -> Result<Arc<dyn ObjectStore>, ArchiveError> {
            std::fs::create_dir_all(path)
                .map_err(|error| invalid(format!("cannot create the directory: {error}")))?;
            let store = LocalFileSystem::new_with_prefix(path).map_err(|error| invalid(error.to_string()))?;
            Ok(Arc::new(store.with_fsync(true)))
        };
        if url.starts_with('/') {
            return directory(url.as_ref()).map(with_store);
        }
        let parsed = Url::parse(url).map_err(|error| invalid(error.to_string()))?;
        let (scheme, prefix) =
            ObjectStoreScheme::parse(&parsed).map_err(|error| invalid(error.to_string()))?;
        let retry =
            RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_MAX, backoff: BackoffConfig::default() };
        let store: Result<Arc<dyn ObjectStore>, object_store::Error> = match scheme {
            ObjectStoreScheme::Local => {
                let path = parsed.to_file_path().map_err(|()| invalid("not a valid path".into()))?;
                return directory(&path).map(with_store);
            }
            ObjectStoreScheme::AmazonS3 => {
                let builder = AmazonS3Builder::from_env().with_url(url).with_retry(retry);
                let builder = timeouts("AWS").fold(builder, |builder, (key, value)| {
                    builder.with_config(AmazonS3ConfigKey::Client(key), value)
                });
                builder.build().map(|store| Arc::new(store) as _)
            }
            ObjectStoreScheme::GoogleCloudStorage => {
                let builder = GoogleCloudStorageBuilder::from_env().with_url(url).with_retry(retry);
                let builder = timeouts("GOOGLE").fold(builder, |builder, (key, value)| {
                    builder.with_config(GoogleConfigKey::Client(key), value)
                });
                builder.build().map(|store| Arc::new(store) as _)
            }
            ObjectStoreScheme::MicrosoftAzure => {
                let builder = MicrosoftAzureBuilder::from_env().with_url(url).with_retry(retry);
                let builder = timeouts("AZURE").fold(builder, |builder, (key, value)| {
                    builder.with_config(AzureConfigKey::Client(key), value)
                });
                builder.build().map(|store| Arc::new(store) as _)
            }
            _ => return Err(invalid_url(url, EXPECTED_URL)),
        };
        let store = PrefixStore::new(store.map_err(|error| invalid(error.to_string()))?, prefix);
        Ok(with_store(Arc::new(store)))
    }

    /// Checks the form of a URL, without credentials or a directory.
    ///
    /// # Errors
    /// If [`Bucket::open`] would reject it on any machine.
    pub fn check_url(url: &str) -> Result<(), ArchiveError> {
        use ObjectStoreScheme::{AmazonS3, GoogleCloudStorage, Local, MicrosoftAzure};
        if url.starts_with('/') {
            return Ok(());
        }
        let parsed = Url::parse(url).map_err(|error| invalid_url(url, error))?;
        match ObjectStoreScheme::parse(&parsed) {
            Ok((Local | AmazonS3 | GoogleCloudStorage | MicrosoftAzure, _)) => Ok(()),
            _ => Err(invalid_url(url, EXPECTED_URL)),
        }
    }

    /// The client itself, to read the objects of other systems.
    pub(crate) fn into_store(self) -> Arc<dyn ObjectStore> {
        self.store
    }

    /// The cipher that encrypts objects.
    pub fn cipher(&self) -> &Cipher {
        &self.cipher
    }

    /// Creates a small object.
    ///
    /// # Errors
    /// `Exists` if an object with this name already exists.
    pub async fn create(&self, name: &str, content: &[u8]) -> Result<(), ArchiveError> {
        let payload = PutPayload::from(self.cipher.pack((name, 0), content)?);
        let (path, options) = (Path::from(name), PutOptions::from(PutMode::Create));
        let error = match self.store.put_opts(&path, payload.clone(), options).await {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        let is_unsupported =
            response_of(&error).and_then(RetryError::status).is_some_and(|status| status == 501);
        if !is_unsupported && !matches!(error, object_store::Error::AlreadyExists { .. }) {
            return Err(ArchiveError::from_store(name, "create", error));
        }
        match self.size(name).await {
            Ok(_) => Err(ArchiveError::Exists(name.to_owned())),
            // The store has no conditional writes.
            Err(ArchiveError::NotFound(_)) if is_unsupported => self
                .store
                .put(&path, payload)
                .await
                .map(drop)
                .map_err(|error| ArchiveError::from_store(name, "create", error)),
            // S3's 409 means that another write is in progress, which may still fail.
            Err(ArchiveError::NotFound(_)) => {
                Err(ArchiveError::Unavailable { doing: format!("create {name}"), source: error.into() })
            }
            Err(error) => Err(error),
        }
    }

    /// Writes a small object without compression or encryption, for external readers. Replaces an existing
    /// object with the same name.
    ///
    /// # Errors
    /// `Unavailable`.
    pub async fn publish(&self, name: &str, content: Vec<u8>) -> Result<(), ArchiveError> {
        let put = self.store.put(&Path::from(name), content.into()).await;
        put.map(drop).map_err(|error| ArchiveError::from_store(name, "write", error))
    }

    /// Replaces a small object that is damaged or offline.
    pub(crate) async fn overwrite(&self, name: &str, content: &[u8]) -> Result<(), ArchiveError> {
        let packed = self.cipher.pack((name, 0), content)?;
        match self.publish(name, packed.clone()).await {
            // Azure does not overwrite an offline blob.
            Err(ArchiveError::Offline(_)) => {
                self.delete(vec![name.to_owned()]).await?;
                self.publish(name, packed).await
            }
            written => written,
        }
    }

    /// Reads a small object.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`.
    pub async fn read(&self, name: &str) -> Result<Vec<u8>, ArchiveError> {
        let failed = |error| ArchiveError::from_store(name, "read", error);
        let bytes = self.store.get(&Path::from(name)).await.map_err(failed)?.bytes().await.map_err(failed)?;
        self.cipher.unpack((name, 0), &bytes)
    }

    /// Uploads an object of any size, in a storage class or in the default one. It replaces an existing object with the
    /// same name.
    ///
    /// # Errors
    /// If `parts` closes without its final `None`, or the store fails. No object is created then, but uploaded
    /// parts may remain until the store's own lifecycle rules remove them.
    pub async fn upload(
        &self,
        name: &str,
        class: Option<String>,
        mut parts: UploadParts,
    ) -> Result<(), ArchiveError> {
        let failed = |source: Box<dyn std::error::Error + Send + Sync>| ArchiveError::Unavailable {
            doing: format!("write {name}"),
            source,
        };
        let attributes = class.map(|class| (Attribute::StorageClass, class)).into_iter().collect();
        let mut writer =
            BufWriter::new(Arc::clone(&self.store), Path::from(name)).with_attributes(attributes);
        loop {
            match parts.recv().await {
                Some(Some(bytes)) => {
                    if let Err(error) = writer.put(bytes.into()).await {
                        let _ = writer.abort().await;
                        return Err(failed(error.into()));
                    }
                }
                Some(None) => return writer.shutdown().await.map_err(|error| failed(error.into())),
                None => {
                    let _ = writer.abort().await;
                    return Err(failed("upload data ended unexpectedly".into()));
                }
            }
        }
    }

    /// Reads raw byte ranges of an object. Adjacent ranges are fetched together.
    pub(crate) async fn ranges(&self, name: &str, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, ArchiveError> {
        if self.offline.is_recent(name, Instant::now()) {
            return Err(ArchiveError::Offline(name.to_owned()));
        }

        let fetched = self.fetch_ranges(name, ranges).await;
        match fetched {
            Err(ArchiveError::Offline(_)) => self.offline.insert(name, Instant::now()),
            _ => self.offline.remove(name),
        }
        fetched
    }

    async fn fetch_ranges(&self, name: &str, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, ArchiveError> {
        let _permit = self.reads.acquire().await;
        let error = match self.store.get_ranges(&Path::from(name), ranges).await {
            Ok(fetched) => return Ok(fetched),
            Err(error) => error,
        };
        // Stores report a range beyond the end like any other failure.
        let end = ranges.iter().map(|range| range.end).max().unwrap_or(0);
        if error.to_string().to_lowercase().contains("range")
            && let Ok(size) = self.size(name).await
            && size < end
        {
            return Err(ArchiveError::corrupt(name, format!("object is truncated at {size} bytes")));
        }
        Err(ArchiveError::from_store(name, "read", error))
    }

    /// The size of an object.
    pub(crate) async fn size(&self, name: &str) -> Result<u64, ArchiveError> {
        let found = self.store.head(&Path::from(name)).await;
        found.map(|found| found.size).map_err(|error| ArchiveError::from_store(name, LOOK_UP, error))
    }

    /// Whether an object exists.
    pub(crate) async fn exists(&self, name: &str) -> Result<bool, ArchiveError> {
        match self.size(name).await {
            Err(ArchiveError::NotFound(_)) => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Lists all objects below a directory, sorted by name.
    ///
    /// # Errors
    /// `Unavailable`.
    pub async fn list(&self, directory: &str) -> Result<Vec<ListedObject>, ArchiveError> {
        let prefix = Path::from(directory);
        let listed = self.store.list(Some(&prefix)).map_ok(|found| ListedObject {
            name: found.location.to_string(),
            bytes: found.size,
            written_ms: found.last_modified.timestamp_millis(),
        });
        let listed: Result<Vec<ListedObject>, _> = listed.try_collect().await;
        let mut listed = listed.map_err(|error| ArchiveError::from_store(directory, "list", error))?;
        listed.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(listed)
    }

    /// Deletes objects. Objects that do not exist are ignored.
    ///
    /// # Errors
    /// `Unavailable`; some objects may have been deleted.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), ArchiveError> {
        let paths = futures::stream::iter(names.into_iter().map(|name| Ok(Path::from(name)))).boxed();
        let mut deleted = self.store.delete_stream(paths);
        while let Some(deleted) = deleted.next().await {
            match deleted {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(ArchiveError::from_store("objects", "delete", error)),
            }
        }
        Ok(())
    }
}
