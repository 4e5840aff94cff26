//! Logins: a connection gets identities from its certificate, from `auth` and from SASL.
//!
//! Identities belong to the connection, and not to the session. A client presents them again after each reconnect. The
//! access lists of znodes grant permissions to these identities.

use bytes::Bytes;

use super::connection::{GatewayConnection, Login};
use super::{Effect, Gateway};
use crate::acl::{self, AuthIdentity};
use crate::sasl;
use crate::wire::{Code, Reply, op};

impl Gateway {
    /// Adds the identity of an `auth` request. Any password is accepted: a wrong one gives an identity that no access
    /// list names.
    pub(super) fn authenticate(
        &self,
        connection: &mut GatewayConnection,
        scheme: &str,
        secret: &[u8],
    ) -> Result<Reply, Code> {
        let has_certificate = || connection.identities().any(|identity| matches!(identity, AuthIdentity::X509(_)));
        match scheme {
            // A connection has these identities from its beginning.
            "ip" => {}
            "x509" if has_certificate() => {}
            "digest" => {
                acl::admit(&mut connection.caller, AuthIdentity::Digest(&acl::digest_of(secret)), &self.config.supers)?
            }
            _ => return Err(Code::AUTH_FAILED),
        }
        Ok(Reply::Empty)
    }

    /// Takes the next step of a login by SASL.
    pub(super) fn log_in(&mut self, connection: &mut GatewayConnection, token: &[u8]) -> Result<Reply, Code> {
        let reply_token = match std::mem::replace(&mut connection.login, Login::Done) {
            _ if self.users.is_empty() => Err("this node has no users; name them with --zookeeper-jaas".to_owned()),
            Login::Possible(nonce) if token.is_empty() => {
                let challenge = sasl::challenge(&nonce);
                connection.login = Login::Challenged(nonce);
                Ok(challenge)
            }
            // In DIGEST-MD5, the client's first token is empty. So this client uses another mechanism.
            Login::Possible(_) => Err("the mechanism is not DIGEST-MD5, and Kerberos is not supported".to_owned()),
            Login::Challenged(nonce) => sasl::verify(token, &nonce, &self.users).and_then(|(user, proof)| {
                let admitted = acl::admit(&mut connection.caller, AuthIdentity::Sasl(&user), &self.config.supers);
                admitted.map(|()| proof).map_err(|_| "it has too many identities".to_owned())
            }),
            Login::Done => Err("it has logged in before".to_owned()),
        };
        reply_token.map(|token| Reply::Token(Some(Bytes::from(token)))).map_err(|why| {
            self.effects.push(Effect::Note(format!("refused the login of {}: {why}", connection.peer)));
            Code::AUTH_FAILED
        })
    }

    /// Returns true if a connection must log in before this operation. A failed login closes it.
    pub(super) fn lacks_login(&self, connection: &GatewayConnection, op: i32) -> bool {
        self.config.needs_sasl
            && connection.login != Login::Done
            && ![op::SASL, op::AUTH, op::CLOSE_SESSION].contains(&op)
    }
}
