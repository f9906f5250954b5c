//! Keeps old days in a cheaper storage class. A day that reaches the age is rewritten like one with deleted samples, so
//! its new object is complete before the old one goes.

use anyhow::Result;

use crate::error::ArchiveError;
use crate::index::ArchiveSpan;
use crate::storage_class::StorageClass;
use crate::upload::{Archiver, DueSpan, ShardGroup, WriteFailed};

impl<G: ShardGroup> Archiver<'_, G> {
    /// The class in which a span is written now, unless that is the default one.
    pub(crate) fn storage_class_of(&self, span: ArchiveSpan) -> Option<String> {
        let StorageClass { name, after } = self.round.storage_class?;
        let age_ms = self.round.now_ms.min(self.round.retention_ms).saturating_sub(span.end.0);
        (span.is_day() && u128::try_from(age_ms).is_ok_and(|age_ms| age_ms >= after.as_millis()))
            .then(|| name.clone())
    }

    /// Rewrites the latest day that is due for the storage class. A round takes only one, so that years of them do not
    /// hold up new samples.
    pub(crate) async fn move_old_day(&mut self) -> Result<()> {
        let is_due = |span: &ArchiveSpan| {
            self.storage_class_of(*span).is_some()
                && self.index.objects.get(&span.key()).is_some_and(|object| object.storage_class.is_none())
                && !self.state.unmoved.contains_key(span)
                && !self.round.engine.is_importing(self.round.shard, span.start)
        };
        let Some((span, local)) = self.spans().into_iter().rfind(|(span, _)| is_due(span)) else {
            return Ok(());
        };

        let failure = match self
            .archive_span(&DueSpan { span, local, is_late: false, may_lack_samples: false })
            .await
        {
            Ok(None) => return self.write_catalogue().await,
            Ok(Some(loss)) => Some(loss),
            Err(error) if error.is::<WriteFailed>() => return Err(error),
            // A lifecycle rule has put it in a class that is cheaper still.
            Err(error) if ArchiveError::is_offline_object(&error) => None,
            Err(error) => Some(format!("{error:#}")),
        };
        self.state.unmoved.insert(span, failure);
        Ok(())
    }
}
