//! Tokens: permissions for HTTP clients. The library creates, lists and revokes them, and records changes in the audit
//! log.

use std::time::Duration;

use tenure_protocol::access::Access;
use tenure_security::Token;
use tenure_state::TokenView;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// # Access tokens
impl Client {
    /// Creates an access token, which gives these permissions to the HTTP clients that send it. The cluster stores only
    /// its hash, so the token cannot be shown again. With `ttl`, it expires after this time.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::{Access, ClientRole};
    ///
    /// let access = Access { role: ClientRole::Submitter, prefix: "photos/".into() };
    /// let token = client.create_token("resizer", access, Some(Duration::from_secs(3600))).await?;
    /// println!("curl --header 'Authorization: Bearer {}' …", token.as_str());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if there is already a token of this name; see [`Error`].
    pub async fn create_token(
        &self,
        name: impl Into<String>,
        access: Access,
        ttl: Option<Duration>,
    ) -> Result<Token, Error> {
        self.create_token_by(None, name.into(), access, ttl).await
    }

    /// Lists all tokens, in the order of their names.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenView>, Error> {
        self.tokens_with(None).await
    }

    /// Revokes the token with this name. Nodes that reach a majority reject the token immediately. After five
    /// minutes at most, a node that is cut off allows only stale reads with it, until it receives the revocation.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such token; see [`Error`].
    pub async fn revoke_token(&self, name: impl Into<String>) -> Result<(), Error> {
        self.revoke_token_by(None, name.into()).await
    }
}
