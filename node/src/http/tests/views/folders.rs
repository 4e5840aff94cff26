//! Tests of the directories of keys.

use super::*;

async fn with_keys(keys: impl IntoIterator<Item = String>) -> Fixture {
    let fixture = fixture();
    let client = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    for key in keys {
        client.kv().put(&key, "").await.unwrap();
    }
    fixture
}

/// Reads all pages of a level. A directory is shown with its count, and with `+` if that is a lower bound.
async fn level(fixture: &Fixture, query: &str, timeout_ms: u64) -> Vec<String> {
    let (mut entries, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let line = format!("GET /v1/folders?{query}&after={}", client::escape(&after));
        let answer = fixture.raw(asks(&line, &format!("x-timeout-ms: {timeout_ms}\r\n"))).await;
        let page: types::Level = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
        assert!(page.next.as_ref().is_none_or(|next| *next > after), "{answer}");
        entries.extend(page.entries);
        next = page.next;
    }
    let shown = |entry: types::LevelEntry| match entry.key {
        Some(key) => key.key,
        None => format!("{} {}{}", entry.name, entry.keys, if entry.is_lower_bound { "+" } else { "" }),
    };
    entries.into_iter().map(shown).collect()
}

#[tokio::test]
async fn each_folder_and_key_of_a_level_is_listed_once_with_any_size_of_page() {
    let keys = ["/x", "a", "a.b", "a/", "a//x", "a/b/c", "a/b/d", "a/\u{10ffff}x", "a0", "ü/x"];
    let fixture = with_keys(keys.map(str::to_owned)).await;
    for limit in [1, 2, 1_000] {
        let read = async |query| level(&fixture, &format!("limit={limit}&{query}"), 60_000).await;
        assert_eq!(read("prefix=").await, ["/ 1", "a", "a.b", "a/ 5", "a0", "ü/ 1"]);
        assert_eq!(read("prefix=a/").await, ["a/", "a// 1", "a/b/ 2", "a/\u{10ffff}x"]);
        assert_eq!(read("folders_only").await, ["/ 1", "a/ 5", "ü/ 1"]);
    }
}

#[tokio::test]
async fn a_large_folder_hides_no_other_and_a_count_is_true_or_marked() {
    let many = |(prefix, count)| (0..count).map(move |number| format!("{prefix}{number}"));
    let fixture =
        with_keys([("a/", 600), ("b/", 600), ("c/", 2_100), ("loose", 1_100), ("z/", 1)].into_iter().flat_map(many))
            .await;
    assert_eq!(level(&fixture, "folders_only", 60_000).await, ["a/ 600", "b/ 600", "c/ 2100", "z/ 1"]);
    assert_eq!(level(&fixture, "folders_only", 0).await, ["a/ 600", "b/ 600", "c/ 1000+", "z/ 1"]);
}
