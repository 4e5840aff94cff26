//! `GET /v1/folders`: one level of the keys, like a directory listing.
//!
//! With the keys `a/x`, `a/y` and `b`, the top level has the directory `a/` with two keys, and the key `b`. The API
//! calls such a directory a `folder`.
//!
//! The node builds the level by reading the ordinary list of keys page by page, and counting the keys of each
//! directory. So no write pays for an index of directories, no single query delays the replica, and a client counts
//! exactly the keys that it may list.

use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use tenure_api::keys::folders::{self, FoldersQuery};
use tenure_api::types::{Level, LevelEntry};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::Value;
use tenure_state::bounds::MAX_PATH;

use super::kv::document;
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(folders::LIST, list);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: FoldersQuery) -> HandlerResult<Level> {
    let client = state.client(&headers);
    // The response must arrive before the client gives up.
    let timeout = client.call_timeout() / 2;
    state.answer(KeyWalk::from(query).run(client, timeout)).await
}

/// A walk through the keys of a level and of its directories.
struct KeyWalk {
    prefix: String,
    /// The last entry of the previous page.
    after: String,
    limit: usize,
    folders_only: bool,
    entries: Vec<LevelEntry>,
}

impl From<FoldersQuery> for KeyWalk {
    fn from(FoldersQuery { prefix, after, limit, folders_only }: FoldersQuery) -> Self {
        let limit = limit.unwrap_or(PAGE).clamp(1, PAGE) as usize;
        Self {
            prefix: prefix.unwrap_or_default(),
            after: after.unwrap_or_default(),
            limit,
            folders_only,
            entries: Vec::new(),
        }
    }
}

impl KeyWalk {
    async fn run(mut self, mut client: Client, timeout: Duration) -> Result<Level, Error> {
        let (begin, mut position) = (Instant::now(), self.first_position());
        loop {
            let mut page = client.kv().list(&self.prefix).after(&position).limit(PAGE).keys_only().await?;
            for (key, value) in &page.entries {
                self.add(key, value);
                if self.entries.len() > self.limit {
                    return Ok(self.without_last());
                }
            }
            let Some((last, _)) = page.entries.pop().filter(|_| page.more) else { return Ok(self.level(None)) };
            // Stop when the time is up, unless the walk is still in the previous page's directory and so has made no
            // progress.
            if begin.elapsed() >= timeout && self.folder_of(&last) != Some(&self.after) {
                return Ok(self.interrupted_at(last));
            }
            // The first page has shown that the data is fresh. A round trip to the voters for each page would be slow.
            (position, client) = (last, client.stale());
        }
    }

    /// Returns the name after which the list begins. If the previous entry is a directory, this is its name followed by
    /// the greatest character, which skips nearly all of its keys. `add` ignores the rest.
    fn first_position(&self) -> String {
        let end = self.folder_of(&self.after).map(|folder| format!("{folder}{}", char::MAX));
        end.filter(|end| end.len() <= MAX_PATH).unwrap_or_else(|| self.after.clone())
    }

    /// Counts a key in its directory, or adds it as an entry if it is directly at this level.
    fn add(&mut self, key: &str, value: &Value) {
        let entry = |name: &str, key| LevelEntry { name: name.to_owned(), keys: 1, is_lower_bound: false, key };
        match (self.folder_of(key), self.entries.last_mut()) {
            (Some(folder), Some(last)) if last.name == folder => last.keys += 1,
            (Some(folder), _) if folder != self.after => self.entries.push(entry(folder, None)),
            (None, _) if !self.folders_only => self.entries.push(entry(key, Some(document(key, value, false)))),
            _ => {}
        }
    }

    /// Returns the directory of this level that contains the key, if there is one.
    fn folder_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        let slash = key.strip_prefix(&self.prefix)?.find('/')?;
        Some(&key[..=self.prefix.len() + slash])
    }

    /// Ends the page at this key. A directory that was counted only in part is left for the next page, unless it is the
    /// only entry of this page.
    fn interrupted_at(mut self, key: String) -> Level {
        let Some(folder) = self.folder_of(&key) else { return self.level(Some(key)) };
        let [only] = &mut self.entries[..] else { return self.without_last() };
        only.is_lower_bound = true;
        self.level(Some(folder.to_owned()))
    }

    /// Ends this page before its last entry, with which the next page then begins.
    fn without_last(mut self) -> Level {
        self.entries.pop();
        let next = self.entries.last().map(|last| last.name.clone());
        self.level(next)
    }

    fn level(self, next: Option<String>) -> Level {
        Level { entries: self.entries, next, ..Level::default() }
    }
}

/// The greatest number of entries in a response, and of keys in a page of the list.
const PAGE: u32 = 1_000;
