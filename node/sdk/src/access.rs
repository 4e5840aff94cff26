//! Tokens: permissions for HTTP clients. The library creates, lists and revokes them, and records changes in the audit
//! log.

use std::time::Duration;

use protocol::access::Access;
use protocol::state::{Answer, NewToken, Operation, Query, TokenHash, TokenOperation, TokenView};
use protocol::version::Version;
use security::{Token, audit};

use crate::client::{Client, unexpected};
use crate::error::Error;

impl Client {
    /// Creates a token, which gives these permissions to the HTTP clients that send it. The cluster stores only its hash,
    /// so the token cannot be shown again. With `ttl`, it expires after this time.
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
    /// [`Error::Invalid`] if there is already a token of this name, or while a node of an earlier release is in the
    /// cluster; see [`Error`].
    pub async fn create_token(
        &self,
        name: impl Into<String>,
        access: Access,
        ttl: Option<Duration>,
    ) -> Result<Token, Error> {
        self.create_token_by(None, name.into(), access, ttl).await
    }

    /// Creates a token for a client whose own token has the name `by`, if it needs one.
    #[doc(hidden)]
    pub async fn create_token_by(
        &self,
        by: Option<String>,
        name: String,
        access: Access,
        ttl: Option<Duration>,
    ) -> Result<Token, Error> {
        self.require(Version::LARGE_BACKLOG).await?;
        let token = Token::generate();
        let (role, prefix) = (access.role.to_string(), access.prefix.clone());
        let new = NewToken { name: name.clone(), hash: TokenHash(Token::hash(token.as_str())), access, ttl };
        match self.write(Operation::Token(TokenOperation::Create(new))).await? {
            Answer::Ok => {
                audit::record(&audit::Event::ClientTokenCreated { name, role, prefix, by });
                Ok(token)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Lists all tokens, in the order of their names.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// for token in client.tokens().await? {
    ///     println!("{} is {}", token.name, token.access.role);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenView>, Error> {
        self.require(Version::LARGE_BACKLOG).await?;
        self.tokens_with(None).await
    }

    /// Revokes the token with this name. Nodes that reach a majority refuse it at once, and other nodes within five
    /// minutes.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.revoke_token("resizer").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such token; see [`Error`].
    pub async fn revoke_token(&self, name: impl Into<String>) -> Result<(), Error> {
        self.revoke_token_by(None, name.into()).await
    }

    /// Revokes a token for a client whose own token has the name `by`, if it needs one.
    #[doc(hidden)]
    pub async fn revoke_token_by(&self, by: Option<String>, name: String) -> Result<(), Error> {
        self.require(Version::LARGE_BACKLOG).await?;
        match self.write(Operation::Token(TokenOperation::Revoke(name.clone()))).await? {
            Answer::Ok => {
                audit::record(&audit::Event::ClientTokenRevoked { name, by });
                Ok(())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the valid token with this hash, or all tokens. The caller has checked the version of the cluster.
    #[doc(hidden)]
    pub async fn tokens_with(&self, with: Option<TokenHash>) -> Result<Vec<TokenView>, Error> {
        match self.read(Query::Tokens { with }).await? {
            Answer::Tokens(tokens) => Ok(tokens),
            other => Err(unexpected(&other)),
        }
    }
}
