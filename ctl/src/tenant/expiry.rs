//! Gets the user's consent to changes of settings by which stored samples would expire. The server finds out which do.

use std::io::IsTerminal as _;

use serde::de::DeserializeOwned;

use crate::api::{ApiClient, ApiError};
use crate::terminal::output::confirm;

const ERROR_ID: &str = "(err-saturn-samples-would-expire)";
pub(crate) const PROMPT: &str = "Permanently delete these samples?";

/// Posts a change. Unless it `is_confirmed`, the user is asked if the server refuses it because samples would expire.
/// Without consent, the refusal is the error.
pub(crate) async fn post<T: DeserializeOwned>(
    api: &ApiClient,
    path: &str,
    form: &[(&str, String)],
    is_confirmed: bool,
) -> anyhow::Result<T> {
    if !is_confirmed {
        let error = match api.admin_post(path, form).await {
            Err(error) if would_expire(&error) => error,
            outcome => return outcome,
        };
        if !std::io::stdin().is_terminal() {
            return Err(error.context("the change needs --yes"));
        }
        if !confirm(&format!("{error}\n{PROMPT}"))? {
            return Err(error);
        }
    }
    api.admin_post(path, &[form, &[("confirm", "true".to_owned())]].concat()).await
}

fn would_expire(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.to_string().ends_with(ERROR_ID))
}
