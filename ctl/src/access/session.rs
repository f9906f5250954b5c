//! `saturnctl session`: revokes the sessions of users.

use clap::Subcommand;
use saturn_proto::report::RevocationReport;

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::format_table;

const REVOCATIONS: &str = "/api/v1/admin/sessions/revocations";

#[derive(Subcommand)]
pub(crate) enum SessionCommand {
    /// End a user's sessions in browsers and in saturnctl, and reject the tokens issued to the user so far.
    ///
    /// The user can sign in again, with the groups that the provider then reports. Saturn has no list of users, so
    /// a misspelled name is no error: copy it from `saturnctl audit search`.
    #[command(after_help = "\
Example:
  saturnctl session revoke ann@example.com")]
    Revoke {
        /// The user's email address, subject, or name in the audit log.
        #[arg(id = "name")]
        user: String,
    },
    /// List the users whose sessions were revoked.
    Revoked,
}

pub(crate) async fn run(api: &ApiClient, command: &SessionCommand, output: Output) -> anyhow::Result<Exit> {
    let revocations: Vec<RevocationReport> = match command {
        SessionCommand::Revoked => api.admin_report(REVOCATIONS, &[]).await?,
        SessionCommand::Revoke { user } => {
            let mut all: Vec<RevocationReport> =
                api.admin_post(REVOCATIONS, &[("user", user.clone())]).await?;
            let typed = user.trim().to_lowercase();
            all.retain(|revocation| {
                typed == revocation.user || typed.ends_with(&format!(" {}", revocation.user))
            });
            all
        }
    };

    output.print(&revocations, |revocations| {
        let rows =
            revocations.iter().map(|RevocationReport { user, revoked }| vec![user.clone(), revoked.clone()]);
        format_table(&["USER", "REVOKED"], &Vec::from_iter(rows))
    })?;
    Ok(Exit::Success)
}
