//! Requests and answers of the routes for tokens.

use std::fmt;

use protocol::access::Access;
use protocol::state::TokenView;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Name};
use crate::types::{Schema, millis};

endpoints! {
    group "cluster";

    /// Read the role and the prefix of the client.
    OWN_ACCESS: Endpoint<(), (), OwnAccess> = GET "/v1/access", "getAccess";

    group "administration";

    /// List tokens.
    LIST: Endpoint<(), (), Tokens> = GET "/v1/tokens", "listTokens";

    /// Create a token.
    CREATE: Endpoint<(), Body<NewToken>, CreatedToken> = POST "/v1/tokens", "createToken" {
        .status(201, "The token. It cannot be read again.")
    };

    /// Revoke a token.
    REVOKE: Endpoint<Name, (), RevokedToken> = DELETE "/v1/tokens/{name}", "revokeToken";
}

rows!(Tokens<Token>);

/// Creates a token: `POST /v1/tokens`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Name of the token, with which it is listed and revoked.
    pub name: String,
    /// Role of the clients with this token: `observer`, `submitter`, `operator` or `admin`.
    pub role: String,
    /// Beginning of all names that these clients may use, for example of keys and kinds of task.
    #[serde(default)]
    pub prefix: String,
    /// Time after which the token expires, in milliseconds. Without it, the token does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

/// A token that was just created. Its `Debug` output does not contain the token.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CreatedToken {
    /// Name and version of the format.
    pub schema: Schema,
    /// Name of the token.
    pub name: String,
    /// The token itself. The cluster does not store it, so no other answer contains it.
    pub token: String,
}

/// A token, without the secret text.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Token {
    /// Name of the token.
    pub name: String,
    /// Role of the clients with this token.
    pub role: String,
    /// Beginning of all names that these clients may use. If it is empty, they may use all names.
    pub prefix: String,
    /// Time until the token expires, in milliseconds, or null if it does not expire.
    pub left_ms: Option<u64>,
}

/// All tokens, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Tokens<T = Token> {
    /// Name and version of the format.
    pub schema: Schema,
    /// The tokens.
    pub tokens: Vec<T>,
}

/// The permissions of the client that asks: `GET /v1/access`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OwnAccess {
    /// Name and version of the format.
    pub schema: Schema,
    /// Name of the token of the client, or null if it needs none or has the secret of the cluster.
    pub token: Option<String>,
    /// Role of the client.
    pub role: String,
    /// Beginning of all names that the client may use. If it is empty, it may use all names.
    pub prefix: String,
}

/// A token that was just revoked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RevokedToken {
    /// Name and version of the format.
    pub schema: Schema,
    /// Name of the token.
    pub name: String,
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken").field("name", &self.name).finish_non_exhaustive()
    }
}

impl From<TokenView> for Token {
    fn from(token: TokenView) -> Self {
        let TokenView { name, access: Access { role, prefix }, left } = token;
        let left_ms = left.map(millis);
        Self { name, role: role.to_string(), prefix, left_ms }
    }
}
