//! Tests of the bucket on a local directory, with the same calls as for any store.
//! `chaos-tests/tests/it/archive/` uses a real S3 server.

use saturn_archive::{ArchiveError, Bucket, Cipher, ObjectReader, ObjectWriter};
use tokio::sync::mpsc;

fn open(directory: &std::path::Path) -> Bucket {
    let url = format!("file://{}", directory.display());
    Bucket::open(&url, Cipher::new(&[b"a secret of sixteen bytes"])).expect("opened")
}

async fn upload(bucket: &Bucket, name: &str, rows: u32) -> saturn_archive::ObjectSummary {
    let (parts, received) = mpsc::channel(4);
    let mut writer = ObjectWriter::new(name, bucket.cipher());
    let write = async {
        for number in 0..rows {
            let value: Vec<u8> = (0..9_000_u32).map(|at| (at.wrapping_mul(number) >> 7) as u8).collect();
            if let Some(piece) = writer.put(&number.to_be_bytes(), &value).expect("put") {
                parts.send(Some(piece)).await.expect("taken");
            }
        }
        let (end, summary) = writer.finish().expect("finished");
        parts.send(Some(end)).await.expect("taken");
        parts.send(None).await.expect("taken");
        summary
    };
    let (summary, uploaded) = tokio::join!(write, bucket.upload(name, None, received));
    uploaded.expect("uploaded");
    summary
}

#[tokio::test]
async fn small_objects_are_created_once() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let bucket = open(&dir.path().join("new/folder"));
    bucket.create("a/1", b"first").await.expect("created");
    assert!(
        matches!(bucket.create("a/1", b"second").await, Err(ArchiveError::Exists(name)) if name == "a/1")
    );
    assert_eq!(bucket.read("a/1").await.expect("read"), b"first");
    assert!(matches!(bucket.read("a/2").await, Err(ArchiveError::NotFound(_))));
    bucket.create("b/1", b"other").await.expect("created");
    let names = |listed: Vec<saturn_archive::ListedObject>| {
        listed.into_iter().map(|found| found.name).collect::<Vec<_>>()
    };
    assert_eq!(names(bucket.list("a").await.expect("listed")), ["a/1"]);
    bucket.delete(vec!["a/1".into(), "a/2".into()]).await.expect("deleted");
    assert_eq!(names(bucket.list("").await.expect("listed")), ["b/1"]);
}

#[tokio::test]
async fn rows_are_fetched_once_and_corruption_is_reported() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let bucket = open(&dir.path().join("bucket"));
    let summary = upload(&bucket, "o", 2_000).await;
    let reader = ObjectReader::open(bucket.clone(), dir.path().join("cache"), 1 << 30).expect("opened");
    let directory = reader.directory("o", Some(summary)).await.expect("read");
    assert_eq!(directory.rows.len(), 2_000);
    let wanted = [directory.rows[7].clone(), directory.rows[1_500].clone()];
    let read = reader.rows(&[("o", &wanted)]).await.expect("read");
    assert_eq!((read[0][0].len(), read[0][1][128]), (9_000, ((128_u32 * 1_500) >> 7) as u8));
    let fetched = reader.fetched_bytes();
    assert_eq!(reader.rows(&[("o", &wanted)]).await.expect("read again"), read);
    assert!(fetched > 0 && reader.fetched_bytes() == fetched);

    let path = dir.path().join("bucket/o");
    let mut bytes = std::fs::read(&path).expect("read");
    let at = usize::try_from(directory.rows[9].range.start).expect("small") + 40;
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).expect("written");
    let fresh = ObjectReader::open(bucket, dir.path().join("cache2"), 1 << 30).expect("opened");
    let directory = fresh.directory("o", None).await.expect("read");
    fresh.rows(&[("o", &wanted)]).await.expect("others are as they were");
    let damaged = fresh.rows(&[("o", &directory.rows[9..10])]).await.expect_err("damaged").to_string();
    assert!(damaged.starts_with("o in the archive is damaged"), "{damaged}");
}

#[tokio::test]
async fn the_cache_has_its_own_key() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let bucket =
        Bucket::open(&dir.path().join("bucket").to_string_lossy(), Cipher::default()).expect("opened");
    let summary = upload(&bucket, "o", 10).await;
    let object = std::fs::read(dir.path().join("bucket/o")).expect("read");

    for key in [None, Some(saturn_encryption::DataKey::derive("test", b"secret"))] {
        let is_encrypted = key.is_some();
        let cache = dir.path().join(format!("cache-{is_encrypted}"));
        let reader =
            ObjectReader::open(bucket.clone(), cache.clone(), 1 << 30).expect("opened").with_cache_key(key);
        let directory = reader.directory("o", Some(summary)).await.expect("read");
        let read = reader.rows(&[("o", &directory.rows[7..8])]).await.expect("read");
        let fetched = reader.fetched_bytes();
        assert_eq!(reader.rows(&[("o", &directory.rows[7..8])]).await.expect("read again"), read);
        assert_eq!(reader.fetched_bytes(), fetched);

        let cached = std::fs::read(cache.join("0")).expect("cached");
        let is_readable = cached.windows(16).any(|part| object.windows(16).any(|other| other == part));
        assert_eq!(is_readable, !is_encrypted);
    }
}

#[tokio::test]
async fn incomplete_upload_creates_no_object() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let bucket = open(dir.path());
    let (parts, received) = mpsc::channel(4);
    parts.send(Some(vec![1; 100])).await.expect("taken");
    drop(parts);
    assert!(bucket.upload("o", None, received).await.is_err());
    assert_eq!(bucket.list("").await.expect("listed"), []);
}

#[test]
fn invalid_addresses_are_reported() {
    for (url, reason) in [("ftp://a/b", "ftp://a/b"), ("bucket", "bucket"), ("s3://", "s3://")] {
        let error = Bucket::open(url, Cipher::default()).expect_err("refused").to_string();
        assert!(error.contains(reason) && error.starts_with("invalid archive URL"), "{error}");
    }
}
