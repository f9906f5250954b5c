//! Storage of a tenant's dashboards, as versioned documents. They are read on demand, because most are rarely
//! viewed.

use saturn_model::TimestampMs;
use saturn_alerting::{TenantStore, DashboardRequest, Reply, Dashboard, Document, key, put, read};


/// Maximum number of dashboards per tenant.
const DASHBOARDS_MAX: usize = 1000;

fn place(uid: &str) -> String {
    key(["dashboards", uid])
}

fn missing(uid: &str) -> Reply {
    Reply::error(404, format!("there is no dashboard {uid}"))
}

impl TenantStore {
    /// Answers a question. The caller has locked the papers, so nobody else changes anything meanwhile.
    pub(super) async fn ask_dashboards(
        &self,
        request: DashboardRequest,
        now: TimestampMs,
    ) -> Result<Reply, String> {
        match request {
            DashboardRequest::List => {
                let mut live = self.dashboards("")?;
                live.retain(|dashboard| dashboard.document.text.is_some());
                // The list omits the JSON.
                live.iter_mut().for_each(|dashboard| dashboard.document.text = None);
                Ok(Reply::ok(&live))
            }
            DashboardRequest::Show { uid, version } => {
                let Some(mut dashboard) = self.dashboard(&uid)? else { return Ok(missing(&uid)) };
                if let Some(version) = version.filter(|version| *version != dashboard.document.version) {
                    match self.past_of(&uid)?.into_iter().find(|document| document.version == version) {
                        Some(document) => dashboard.document = document,
                        None => return Ok(missing(&format!("{uid} with version {version}"))),
                    }
                }
                let is_there = dashboard.document.text.is_some();
                Ok(if is_there { Reply::ok(&dashboard) } else { missing(&uid) })
            }
            DashboardRequest::Set { dashboard, based_on } => {
                self.set_dashboard(dashboard, based_on, now).await
            }
            DashboardRequest::Delete { uid, by } => {
                let old = self.dashboard(&uid)?.filter(|old| old.document.text.is_some());
                let Some(mut dashboard) = old else { return Ok(missing(&uid)) };
                dashboard.document = Document { version: 0, at: now, by, text: None };
                self.store_dashboard(dashboard).await
            }
            DashboardRequest::Versions(uid) => {
                let current = self.dashboard(&uid)?.map(|dashboard| dashboard.document);
                let past = self.past_of(&uid)?.into_iter().rev();
                let all = current.into_iter().chain(past);
                let shown = all.map(|document| Document {
                    // The history shows only whether a version is a deletion.
                    text: document.text.map(|_| String::new()),
                    ..document
                });
                Ok(Reply::ok(&shown.collect::<Vec<_>>()))
            }
        }
    }

    async fn set_dashboard(
        &self,
        mut dashboard: Dashboard,
        based_on: Option<u64>,
        now: TimestampMs,
    ) -> Result<Reply, String> {
        let old = self.dashboard(&dashboard.uid)?;
        let current = old.as_ref().filter(|old| old.document.text.is_some()).map(|old| &old.document);
        if let (Some(current), Some(based_on)) = (current, based_on)
            && current.version != based_on
        {
            let text = format!(
                "{} has changed the dashboard meanwhile: yours is based on version {based_on}, and it has version {} now",
                current.by, current.version
            );
            return Ok(Reply::error(409, text));
        }
        if current.is_none() {
            let count = self.dashboards("")?.iter().filter(|other| other.document.text.is_some()).count();
            if count >= DASHBOARDS_MAX {
                return Ok(Reply::error(
                    400,
                    format!("the tenant has {count} dashboards, which is the limit"),
                ));
            }
        }
        if let Some(reason) = self.store.is_full()? {
            return Ok(Reply::error(400, reason));
        }
        // A client may repeat a request whose response was lost.
        if current.is_some_and(|current| current.text == dashboard.document.text) {
            return Ok(Reply::ok(&current.map(|current| current.version)));
        }
        dashboard.document.at = now;
        self.store_dashboard(dashboard).await
    }

    /// Stores a new version and returns its number.
    async fn store_dashboard(&self, mut dashboard: Dashboard) -> Result<Reply, String> {
        let old = self.dashboard(&dashboard.uid)?.map(|old| old.document);
        dashboard.document.version = old.as_ref().map_or(0, |old| old.version) + 1;
        let mut rows = self.versions(&place(&dashboard.uid), old.as_ref())?;
        rows.push(put(format!("desk/{}/{}", self.tenant, place(&dashboard.uid)), &dashboard));
        self.store.commit(rows).await?;
        Ok(Reply::ok(&dashboard.document.version))
    }

    fn dashboard(&self, uid: &str) -> Result<Option<Dashboard>, String> {
        Ok(self.dashboards(uid)?.into_iter().find(|dashboard| dashboard.uid == uid))
    }

    /// The dashboards whose uid starts with a prefix, including deleted ones.
    fn dashboards(&self, uid: &str) -> Result<Vec<Dashboard>, String> {
        let rows = self.store.scan(&format!("desk/{}/{}", self.tenant, place(uid)))?;
        rows.iter().map(|(key, value)| read(key, value)).collect()
    }

    /// The old versions, oldest first.
    fn past_of(&self, uid: &str) -> Result<Vec<Document>, String> {
        let rows = self.past(&place(uid))?;
        rows.iter().map(|(key, value)| read(key, value)).collect()
    }
}
