//! The errors of the macro. `tests/actors` runs the code that it writes.

use super::*;

fn refusal(options: &str, item: &str) -> String {
    expand(options.parse().unwrap(), item.parse().unwrap()).expect_err(item).to_string()
}

#[test]
fn a_wrong_block_is_told_what_would_work() {
    assert!(refusal("kind = \"a\"", "impl A {}").contains("const KIND"));
    for (item, told) in [
        ("struct A;", "such as `impl Account"),
        ("impl DurableActor for A {}", "such as `impl Account"),
        ("impl<T> A<T> {}", "implement `DurableActor`"),
        ("impl A { type State = u8; }", "const KIND"),
        ("impl A { const KIND: &str = K; }", "type State"),
    ] {
        assert!(refusal("", item).contains(told), "{item}");
    }
}

#[test]
fn a_wrong_method_is_told_what_would_work() {
    for (method, told) in [
        ("fn helper(&self)", "`pub` or `#[internal]`"),
        ("fn upgrade(&self, version: u32, json: &[u8])", "takes no `self`"),
        ("pub fn m(&self, state: &Self::State)", "write out its type"),
        ("fn m(&self, #[answer] a: u8)", "`Result<…, Error>`"),
        ("const VERISON: u32 = 2; pub fn m(&self)", "write `VERSION`"),
        ("fn upgade(version: u32, json: &[u8])", "write `upgrade`"),
        ("pub fn new()", "another block"),
        ("pub fn m(&mut self)", "take `&self`"),
        ("pub fn m<T>(&self, t: T)", "cannot be generic"),
        ("pub fn m(&self, t: impl Into<u8>)", "cannot be generic"),
        ("pub fn m(&self, name: &str)", "such as `String`"),
        ("pub fn m(&self, state: &mut u8, other: &u8)", "an owned type"),
        ("pub fn m(&self, turn: Turn<Self>)", "`&mut Turn<Self>`"),
        ("pub fn m(&self, (a, b): (u8, u8))", "a plain name"),
        ("pub fn m(&self) -> &u8", "an owned type"),
        ("fn m(&self, #[answer] a: Result, #[answer] b: Result)", "only one answer"),
    ] {
        let why = refusal("", &format!("impl A {{ const KIND: &str = K; type State = u8; {method} {{}} }}"));
        assert!(why.contains(told), "{method}: {why}");
    }
}
