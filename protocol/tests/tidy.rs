//! Checks of the code structure that the compiler does not make: the dependencies between the packages, and the parts
//! of the standard library that `protocol` must not use.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package lies in the workspace").to_path_buf()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the names in the `[dependencies]` section of a package.
fn dependencies(package: &str) -> BTreeSet<String> {
    let manifest = read(&root().join(package).join("Cargo.toml"));
    let section = manifest.split("[dependencies]").nth(1).expect("every package has dependencies");
    let section = section.split("\n[").next().expect("split gives at least one part");
    let name = |line: &str| line.split(['.', ' ', '=']).next().unwrap_or_default().trim().to_owned();
    section
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .map(name)
        .filter(|name| !name.is_empty())
        .collect()
}

/// Returns every Rust source file below a folder.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
            let path = entry.expect("a readable entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Returns the lines of a package's sources that contain one of `words` outside comments.
fn lines_with(folder: &str, words: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for path in sources(&root().join(folder)) {
        for (number, line) in read(&path).lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            if words.iter().any(|word| code.contains(word)) {
                found.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
            }
        }
    }
    found
}

#[test]
fn dependencies_form_a_diamond() {
    let ours = ["protocol", "security", "membership", "actors", "zookeeper"];
    let known = |package| {
        let all = dependencies(package);
        ours.into_iter().filter(|name| all.contains(*name)).collect::<Vec<_>>()
    };
    assert_eq!(known("protocol"), [""; 0]);
    assert_eq!(known("security"), [""; 0]);
    assert_eq!(known("membership"), ["protocol", "security"]);
    assert_eq!(known("actors"), ["protocol", "security"]);
    assert_eq!(known("zookeeper"), ["protocol"]);
    assert_eq!(known("node"), ours);
    assert_eq!(known("macros"), [""; 0]);
}

#[test]
fn each_foreign_world_is_known_by_one_package() {
    for (library, owner) in [
        ("foca", "membership"),
        ("ractor", "actors"),
        ("ractor_cluster", "actors"),
        ("redb", "actors"),
        ("tokio-rustls", "security"),
        ("aws-lc-rs", "security"),
        ("axum", "node"),
        ("clap", "node"),
        ("syn", "macros"),
    ] {
        for package in ["protocol", "security", "membership", "actors", "zookeeper", "macros", "node"] {
            assert_eq!(dependencies(package).contains(library), package == owner, "{package} and {library}");
        }
    }
}

#[test]
fn the_state_machines_are_pure() {
    assert_eq!(
        dependencies("protocol").into_iter().collect::<Vec<_>>(),
        ["bincode", "bytes", "crc32c", "imbl", "serde", "thiserror"],
        "a machine needs nothing else"
    );
    assert_eq!(
        dependencies("zookeeper").into_iter().collect::<Vec<_>>(),
        ["base64", "bytes", "protocol", "sha1", "sha2"]
    );
    let impure =
        ["HashMap", "HashSet", "Instant", "SystemTime", "std::net", "std::fs", "std::env", "std::thread", "println!"];
    let mut found = [lines_with("protocol/src", &impure), lines_with("zookeeper/src", &impure)].concat();
    // These files are used only by tests, which may read files.
    let tests = ["tests.rs", "consensus/oracle.rs", "founding/search.rs", "src/forms.rs"];
    let is_test = |line: &String| tests.iter().any(|file| line.contains(file));
    found.retain(|line| !is_test(line) && !line.contains("net::SocketAddr"));
    assert_eq!(found, [""; 0]);
}

#[test]
fn only_the_links_know_what_carries_them() {
    let mut found = lines_with("actors/src", &["ractor_cluster"]);
    found.retain(|line| !line.contains("/links/"));
    assert_eq!(found, [""; 0]);
}

#[test]
fn nothing_is_left_for_later() {
    let words = ["todo!", "unimplemented!", "dbg!"];
    let packages = ["protocol", "security", "membership", "actors", "zookeeper", "macros", "node"];
    let folders = packages.map(|package| format!("{package}/src")).into_iter().chain(["node/cli".to_owned()]);
    let found: Vec<String> = folders.flat_map(|folder| lines_with(&folder, &words)).collect();
    assert_eq!(found, [""; 0]);
}

/// `Output` escapes control characters. A file that prints in another way is listed here, with its reason.
#[test]
fn the_binary_prints_text_only_through_its_output() {
    let direct = [
        "output.rs",
        "log.rs",         // escapes its fields
        "live_screen.rs", // escapes its lines
        "parent.rs",      // escapes the name of a program
        "recover.rs",     // asks a fixed question
        "secret.rs",      // sets the mode of stdout
        "signals.rs",     // polls stdout
        "terminal.rs",    // asks if stdout is a terminal
    ];
    // These print a value that the user has asked for, or a file.
    let verbatim =
        ["output.rs", "backup.rs", "kv/mod.rs", "main.rs", "map/mod.rs", "secret.rs", "task.rs", "task_logs.rs"];
    let streams = ["print!(", "println!(", "io::stdout", "io::stderr", "(stdout())", " stdout()", " stderr()"];
    for (words, files) in [(&streams[..], direct), (&["output.bytes(", ".complaints("], verbatim)] {
        let mut found = lines_with("node/cli", words);
        found.retain(|line| !files.iter().any(|file| line.contains(&format!("node/cli/{file}:"))));
        assert_eq!(found, [""; 0], "use `Output::line`, `note` or `table`");
    }
}

/// The files of the binary import their tools from the files that define them. Imports from `main.rs`, which calls every
/// verb, would tie all files into a circle.
#[test]
fn no_file_of_the_binary_imports_from_main() {
    let folder = root().join("node/cli");
    let is_type = |path: &str| path.starts_with(|first: char| first.is_uppercase() || ['{', '*'].contains(&first));
    let mut found = lines_with("node/cli", &["crate::"]);
    found.retain(|line| line.split("crate::").skip(1).any(is_type));
    assert_eq!(found, [""; 0], "name the module");
    let exported = read(&folder.join("main.rs")).lines().filter(|line| line.starts_with("pub")).count();
    assert_eq!(exported, 0, "`main.rs` exports nothing");
}

#[test]
fn the_modules_of_the_binary_import_each_other_in_no_circle() {
    assert_eq!(circles(imports("node/cli", "main.rs")), Imports::new());
}

#[test]
fn the_modules_of_the_library_import_each_other_in_no_circle() {
    let imports = imports("node/src", "lib.rs");
    assert!(imports["submit"].contains("client"), "the imports are found: {imports:?}");
    assert_eq!(circles(imports), Imports::new());
}

#[test]
fn imports_are_found_in_every_form() {
    let text = "\
use crate::{a, b::{self, c}, D as E};
use super::f::G; // crate::comment
#[cfg(test)]
use crate::only_in_tests;
#[cfg(test)]
mod tests {
    use crate::only_in_tests;
}
const URL: (&str, u8) = (\"http://host\", crate::h::I);
";
    assert_eq!(root_names(&code(text), 1), ["a", "b", "D", "h", "f"]);
    assert_eq!(root_names("use super::a; use super::super::b;", 2), ["b"]);
    let names = reexports("pub use a::B;\npub use c::d::{\n    E, f as g,\n};\n");
    assert_eq!(names, BTreeMap::from([("B", "a"), ("E", "c"), ("g", "c")]));
}

/// The top-level modules of a crate, each with the other ones that it names.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns the imports of the crate in a folder. A name that the root file re-exports counts for the module that it
/// comes from.
fn imports(folder: &str, root_file: &str) -> Imports {
    let folder = root().join(folder);
    let root_code = code(&read(&folder.join(root_file)));
    let declared = root_code.lines().filter_map(|line| line.strip_suffix(';')?.split_once("mod "));
    let modules: BTreeSet<&str> = declared.map(|(_, name)| name).collect();
    let reexports = reexports(&root_code);
    let mut imports = Imports::new();
    for path in sources(&folder) {
        let file = path.strip_prefix(&folder).expect("it lies there").with_extension("");
        let parts: Vec<&str> = file.iter().filter_map(|part| part.to_str()).filter(|part| *part != "mod").collect();
        if !modules.contains(parts[0]) || parts.contains(&"tests") {
            continue;
        }
        let code = code(&read(&path));
        let names = root_names(&code, parts.len());
        assert!(!names.contains(&"*") && !names.contains(&"prelude"), "{}: name the modules", path.display());
        let used = names.into_iter().filter_map(|name| modules.get(name).or_else(|| reexports.get(name)));
        let others = used.filter(|module| **module != parts[0]).map(|module| (*module).to_owned());
        imports.entry(parts[0].to_owned()).or_default().extend(others);
    }
    imports
}

/// Returns the modules that are in a circle, or between two circles.
fn circles(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        for used in imports.values_mut() {
            used.retain(|name| before.contains_key(name));
        }
        imports.retain(|name, used| !used.is_empty() && before.values().any(|used| used.contains(name)));
        if imports == before {
            return imports;
        }
    }
}

/// Returns a formatted source file without its comments and without the items that exist only in tests.
fn code(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let mut lines = lines.map(|line| line.split(" //").next().unwrap_or_default());
    let mut code = String::new();
    while let Some(line) = lines.next() {
        if let Some(indent) = line.strip_suffix("#[cfg(test)]") {
            // The last line of an item is indented like its attribute.
            let is_last = |rest: &str| !rest.starts_with(' ') && rest.ends_with([';', '}', ',']);
            lines.find(|line| line.strip_prefix(indent).is_some_and(is_last));
        } else {
            code.extend([line, "\n"]);
        }
    }
    code
}

/// Returns the names in the crate root that code uses. Its module lies `depth` levels below the root.
fn root_names(code: &str, depth: usize) -> Vec<&str> {
    let mut names = Vec::new();
    for start in ["crate::".to_owned(), "super::".repeat(depth)] {
        for (place, _) in code.match_indices(&start) {
            let path = &code[place + start.len()..];
            names.extend(branches(path).into_iter().map(first_name).filter(|name| !["", "super"].contains(name)));
        }
    }
    names
}

/// Returns the names that the root file imports, each with the first part of its path.
fn reexports(root_code: &str) -> BTreeMap<&str, &str> {
    let mut names = BTreeMap::new();
    for path in root_code.split(';').filter_map(|item| Some(item.split_once("use ")?.1)) {
        let path = path.trim_start_matches("crate::").trim_start_matches("self::");
        let leaves = path.split([',', '}']).filter_map(|leaf| leaf.rsplit([':', '{', ' ', '\n']).next());
        for name in leaves.filter(|name| !name.is_empty()) {
            // The prelude repeats the names in a group that has no first part.
            names.entry(name).or_insert(first_name(path));
        }
    }
    names
}

/// Returns the entries of the group, such as `{a, b::{c, d}}`, with which a text begins, or else the text itself.
fn branches(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return vec![text];
    }
    let (mut branches, mut depth, mut begin) = (Vec::new(), 0, 1);
    for (place, sign) in text.char_indices() {
        depth += i32::from(sign == '{') - i32::from(sign == '}');
        if depth == 0 || (depth == 1 && sign == ',') {
            branches.push(text[begin..place].trim());
            begin = place + 1;
        }
        if depth == 0 {
            break;
        }
    }
    branches
}

fn first_name(path: &str) -> &str {
    path.split(|c: char| !c.is_alphanumeric() && !['_', '*'].contains(&c)).next().unwrap_or_default()
}

/// Returns the name of the module that a line declares, if it declares one.
fn module(line: &str) -> Option<&str> {
    line.strip_prefix("pub mod ").and_then(|rest| rest.strip_suffix(';'))
}

/// Returns true if a line begins an item that other crates can use.
fn is_public(line: &str) -> bool {
    let words = line.strip_prefix("pub ").map(|rest| rest.split([' ', '<', '(']));
    let kinds = ["fn", "struct", "enum", "union", "trait", "type", "const", "static"];
    words.is_some_and(|mut words| {
        words.find(|word| !["async", "unsafe"].contains(word)).is_some_and(|word| kinds.contains(&word))
    })
}

#[test]
fn every_public_item_of_the_library_has_an_example() {
    let folder = root().join("node/src");
    let hidden_in = |file: &str, parent: &str| -> Vec<String> {
        let text = read(&folder.join(file));
        let names = text.split("#[doc(hidden)]\n").skip(1).filter_map(|rest| module(rest.lines().next()?));
        names.map(|name| format!("{parent}{name}")).collect()
    };
    let mut hidden = [hidden_in("lib.rs", ""), hidden_in("builtin/mod.rs", "builtin/")].concat();
    // Other crates reach this module through the hidden module `http`.
    hidden.push("http_types".to_owned());
    for name in ["processes", "builtin/render"] {
        assert!(hidden.iter().any(|known| known == name), "{name} is hidden: {hidden:?}");
    }
    let (mut count, mut without) = (0, Vec::new());
    for path in sources(&folder) {
        let name = path.strip_prefix(&folder).expect("it lies there").display().to_string();
        let is_in = |module: &String| name.strip_prefix(module).is_some_and(|rest| rest.starts_with(['/', '.']));
        if hidden.iter().any(is_in) || name.ends_with("tests.rs") {
            continue;
        }
        let text = read(&path);
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (number, line) in lines.iter().enumerate().filter(|(_, line)| is_public(line)) {
            // The comments and attributes of the item. One of them may have several lines.
            let is_of_it =
                |line: &&&str| line.starts_with("///") || !(line.is_empty() || line.ends_with(['{', '}', ';']));
            let above: Vec<&&str> = lines[..number].iter().rev().take_while(is_of_it).collect();
            let is_shown = above.iter().any(|line| line.starts_with("/// ```"));
            let is_hidden = above.iter().any(|line| **line == "#[doc(hidden)]");
            count += 1;
            if !is_shown && !is_hidden {
                without.push(format!("{name}:{}: {line}", number + 1));
            }
        }
    }
    assert!(count > 250, "{count} items are no library");
    assert_eq!(without, [""; 0], "an example, or `pub(crate)`");
}

/// Comments that begin with a question word hide their subject, and riddles about "somebody" hide the actor.
#[test]
fn comments_name_their_subject() {
    let folders = ["protocol", "security", "membership", "actors", "zookeeper", "macros", "node", "examples", "tests"];
    let (mut questions, mut riddles) = (Vec::new(), Vec::new());
    for path in folders.iter().flat_map(|folder| sources(&root().join(folder))) {
        let text = read(&path);
        let mut is_inside = false;
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            let place = || format!("{}:{}: {line}", path.display(), number + 1);
            let doc = ["/// ", "//! "].iter().find_map(|mark| line.strip_prefix(mark));
            let first = doc.and_then(|text| text.split(' ').next()).unwrap_or_default().to_lowercase();
            if !is_inside && ["what", "who", "whose", "whom", "whether"].contains(&first.as_str()) {
                questions.push(place());
            }
            is_inside = line.starts_with("///") || line.starts_with("//!");
            let comment = line.split_once("//").map(|(_, comment)| comment.to_lowercase()).unwrap_or_default();
            let mut words = comment.split(|c: char| !c.is_alphabetic());
            if words.any(|word| ["whoever", "somebody", "nobody"].contains(&word)) {
                riddles.push(place());
            }
        }
    }
    assert_eq!(questions, [""; 0], "begin with the thing itself, or with a verb");
    assert!(riddles.len() <= RIDDLES, "name the actor: {riddles:#?}");
}

/// The number of lines in comments that may say "whoever", "somebody" or "nobody": texts of examples. It only goes down.
const RIDDLES: usize = 14;
