//! Requests and responses of the routes for tokens.

use std::fmt;

use serde::{Deserialize, Serialize};
use tenure_protocol::access::Access;
use tenure_state::TokenView;

use crate::endpoint::{Name, UnparsedBody};
use crate::types::{Schema, millis};

endpoints! {
    group "cluster";

    /// Read the role and the prefix of the calling client.
    OWN_ACCESS: Endpoint<(), (), OwnAccess> = GET "/v1/access", "getAccess";

    group "administration";

    /// List tokens.
    LIST: Endpoint<(), (), Tokens> = GET "/v1/tokens", "listTokens";

    /// Create a token.
    CREATE: Endpoint<(), UnparsedBody<NewToken>, CreatedToken> = POST "/v1/tokens", "createToken" {
        .status(201, "The new token. It cannot be retrieved again later.")
    };

    /// Revoke a token.
    REVOKE: Endpoint<Name, (), RevokedToken> = DELETE "/v1/tokens/{name}", "revokeToken";
}

rows!(Tokens<Token>);

/// The body of `POST /v1/tokens`, which creates a token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The name under which the token is listed and revoked.
    pub name: String,
    /// The role of the clients that use this token: `observer`, `backup`, `submitter`, `operator` or `admin`.
    pub role: String,
    /// The prefix to which these clients are restricted. All names that they use, such as keys and task types, must
    /// begin with it.
    #[serde(default)]
    pub prefix: String,
    /// The lifetime of the token, in milliseconds. By default, the token does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

/// A token that was just created. Its `Debug` output does not contain the token.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CreatedToken {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the token.
    pub name: String,
    /// The token itself. The cluster does not store it, so no other response contains it.
    pub token: String,
}

/// The description of a token. It does not contain the secret value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Token {
    /// The name of the token.
    pub name: String,
    /// The role of the clients that use this token.
    pub role: String,
    /// The prefix with which all names that these clients use must begin. If it is empty, they may use any name.
    pub prefix: String,
    /// The time until the token expires, in milliseconds, or null if it does not expire.
    pub left_ms: Option<u64>,
}

/// All tokens, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Tokens<T = Token> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The tokens.
    pub tokens: Vec<T>,
}

/// The response to `GET /v1/access`: the permissions of the calling client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OwnAccess {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the client's token, or null if the client needs no token or uses the cluster's secret.
    pub token: Option<String>,
    /// The role of the client.
    pub role: String,
    /// The prefix with which all names that the client uses must begin. If it is empty, the client may use any name.
    pub prefix: String,
}

/// A token that was just revoked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RevokedToken {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the token.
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
