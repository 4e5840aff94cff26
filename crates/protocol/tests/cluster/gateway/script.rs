//! The commands of golden scripts for ZooKeeper's clients. They need a cluster with the word `zookeeper`.
//!
//! `connect a x` connects the client `a` to the node `x`, with a timeout of four seconds. `zk a REQUEST` sends a
//! request. Several requests with commas between them are a `multi`.

use tenure_zookeeper::acl::digest_of;
use tenure_zookeeper::wire::{Acl, Code, MultiResult, Reply, Request};

use super::client::USER;
use super::ideas::create;
use super::replies::path_of;
use crate::options::SECOND;
use crate::world::World;

impl World {
    /// Connects a client to a node. Its older connection stays open, and it reads nothing more from it.
    pub fn connect_by_script(&mut self, name: &str, at: usize) {
        let client =
            self.named(name).unwrap_or_else(|| self.add_zookeeper_client(Some(name.into()), false, 4 * SECOND));
        self.dial(client, at);
    }

    /// Sends a request. The line begins with the name of the client.
    pub fn ask_by_script(&mut self, line: &str) {
        let (name, rest) = line.split_once(' ').expect("a client and a request");
        let mut parts: Vec<Request> = rest.split(", ").map(request).collect();
        let request = if parts.len() == 1 { parts.remove(0) } else { Request::Multi(parts) };
        self.send_request(self.named(name).expect("a client that has connected"), request);
    }

    fn named(&self, name: &str) -> Option<usize> {
        self.zookeeper.all.iter().position(|client| client.name.as_deref() == Some(name))
    }
}

fn request(line: &str) -> Request {
    let words: Vec<&str> = line.split(' ').collect();
    let (path, has) = (words[1].to_owned(), |word| words[2..].contains(&word));
    match words[0] {
        "create" if has("container") => create(&path[1..], 4, None),
        "create" => create(&path[1..], i32::from(has("ephemeral")) + 2 * i32::from(has("sequential")), None),
        "delete" => Request::Delete { path, version: -1 },
        "set" => Request::SetData { path, data: Some(words[2].to_owned().into()), version: -1 },
        "hide" => {
            let acl = vec![Acl { permissions: 31, scheme: "digest".into(), id: digest_of(USER.as_bytes()) }];
            Request::SetAcl { path, acl, version: -1 }
        }
        "get" => Request::GetData { path, watch: has("watch") },
        "list" => Request::GetChildren { path, watch: has("watch"), with_stat: true },
        other => panic!("unknown request {other}"),
    }
}

/// Returns a reply as a line of output.
pub(super) fn in_words(request: &Request, reply: &Result<Reply, Code>) -> String {
    let path = path_of(request);
    match (request, reply) {
        (_, Err(code)) => format!("{path}: {code}"),
        (_, Ok(Reply::Path(path, Some(_)))) => format!("{path} is created"),
        (_, Ok(Reply::Data(data, _))) => {
            format!("{path} has {:?}", String::from_utf8_lossy(data.as_deref().unwrap_or(&[])))
        }
        (_, Ok(Reply::Names(names, _))) => format!("{path} has the children {names:?}"),
        (Request::Multi(requests), Ok(Reply::Multi(parts))) => {
            let part =
                |(request, part): (&Request, &MultiResult)| in_words(request, &part.clone().map(|(_, reply)| reply));
            requests.iter().zip(parts).map(part).collect::<Vec<_>>().join("; ")
        }
        (Request::Delete { .. }, _) => format!("{path} is removed"),
        (Request::SetData { .. }, _) => format!("{path} is set"),
        (Request::SetAcl { .. }, _) => format!("{path} has a new access list"),
        (Request::SetWatches(_), _) => "the watches are restored".into(),
        (request, reply) => format!("{request:?}: {reply:?}"),
    }
}
