//! Sends messages to WeChat, which takes an access token in the query string.

use saturn_ruler::alertmanager::config::Secret;
use saturn_ruler::alertmanager::payloads::{HttpRequest, ReceiverResponse, SendError, encode_form};

use super::Attempt;

const TOKEN_SECONDS: u64 = 7200;

impl Attempt<'_> {
    pub(super) async fn call_wechat(
        &self,
        login: &HttpRequest,
        message: HttpRequest,
    ) -> Result<ReceiverResponse, SendError> {
        let tokens = &self.sender.tokens;
        let token = match tokens.get(login) {
            Some(token) => token,
            None => {
                let json = self.call(login.clone()).await?.json();
                let token = json["access_token"]
                    .as_str()
                    .ok_or_else(|| SendError::permanent("no access token in WeChat's response"))?;
                tokens.insert(login, token.to_owned(), json["expires_in"].as_u64().unwrap_or(TOKEN_SECONDS))
            }
        };
        let url = Secret::new(format!("{}?{}", message.url.reveal(), encode_form([("access_token", token)])));
        let response = self.exchange(HttpRequest { url, ..message }).await?;
        if response.rejects_wechat_token() {
            tokens.remove(login);
        }
        response.check(self.channel, self.now).map(|()| response)
    }
}
