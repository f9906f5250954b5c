//! The storage classes in which a store can keep old days.

use std::time::Duration;

use object_store::ObjectStoreScheme;
use url::Url;

use crate::error::ArchiveError;

/// Stores that are compatible with S3 have classes of their own, so only these are ruled out.
const S3_OFFLINE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
const AZURE_CLASSES: [&str; 2] = ["Cool", "Cold"];
const GOOGLE_CLASSES: [&str; 3] = ["NEARLINE", "COLDLINE", "ARCHIVE"];

/// The storage class of the days beyond an age.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageClass {
    pub(crate) name: String,
    pub(crate) after: Duration,
}

impl StorageClass {
    /// Checks that the store at `url` has this class, and serves its objects at once.
    ///
    /// # Errors
    /// `Invalid`.
    pub fn new(url: &str, name: &str, after: Duration) -> Result<Self, ArchiveError> {
        let invalid =
            |reason: String| ArchiveError::Invalid(format!("invalid storage class {name:?}: {reason}"));
        let find =
            |classes: &[&'static str]| classes.iter().copied().find(|class| class.eq_ignore_ascii_case(name));
        let one_of =
            |classes| find(classes).ok_or_else(|| invalid(format!("expected {}", classes.join(" or "))));
        let offline = || {
            invalid("Saturn cannot read what it writes there: use a lifecycle rule of the bucket".to_owned())
        };

        let scheme = Url::parse(url).ok().and_then(|url| ObjectStoreScheme::parse(&url).ok());
        let name = match scheme.map(|(scheme, _)| scheme) {
            Some(ObjectStoreScheme::AmazonS3) if find(&S3_OFFLINE_CLASSES).is_some() => return Err(offline()),
            Some(ObjectStoreScheme::AmazonS3) => name,
            Some(ObjectStoreScheme::MicrosoftAzure) if find(&["Archive"]).is_some() => return Err(offline()),
            Some(ObjectStoreScheme::MicrosoftAzure) => one_of(&AZURE_CLASSES[..])?,
            Some(ObjectStoreScheme::GoogleCloudStorage) => one_of(&GOOGLE_CLASSES[..])?,
            _ => return Err(invalid("a directory has no storage classes".to_owned())),
        };
        Ok(Self { name: name.to_owned(), after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_classes_that_can_be_read_at_once_are_accepted() {
        for (url, name, expected) in [
            ("s3://a/b", "GLACIER_IR", Ok("GLACIER_IR")),
            ("s3://a/b", "OWN_CLASS", Ok("OWN_CLASS")),
            ("s3://a/b", "Deep_Archive", Err("lifecycle rule")),
            ("az://a/b", "cold", Ok("Cold")),
            ("az://a/b", "Archive", Err("lifecycle rule")),
            ("az://a/b", "STANDARD_IA", Err("expected Cool or Cold")),
            ("gs://a/b", "Archive", Ok("ARCHIVE")),
            ("/backups", "Cold", Err("a directory")),
            ("file:///backups", "Cold", Err("a directory")),
        ] {
            match (StorageClass::new(url, name, Duration::ZERO), expected) {
                (Ok(class), Ok(name)) => assert_eq!(class.name, name),
                (Err(error), Err(reason)) => assert!(error.to_string().contains(reason), "{error}"),
                (found, _) => panic!("{url} {name}: {found:?}"),
            }
        }
    }
}
