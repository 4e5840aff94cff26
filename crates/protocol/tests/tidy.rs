//! Checks of the repository that the compiler does not make: the layers, and the links and paths in the docs.
//! `docs/internals/architecture.md` describes the structure.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use tenure_protocol::version::Version;

/// Our crates from the bottom up: the directory, and the crates `tenure-NAME` that it may use.
const LAYERS: [(&str, &str); 15] = [
    ("crates/state", ""),
    ("crates/protocol", "state"),
    ("crates/security", ""),
    ("crates/macros", ""),
    ("crates/platform", ""),
    ("crates/render", ""),
    ("crates/zookeeper", "state protocol"),
    ("membership", "state protocol security platform"),
    ("actors", "state protocol security platform"),
    ("crates/api", "state protocol security platform"),
    ("crates/sdk", "state protocol security platform actors api"),
    ("crates/harness", "state protocol platform api sdk"),
    ("crates/cli", "state protocol security platform zookeeper actors api sdk"),
    ("crates/lab", "state protocol platform render api sdk harness cli"),
    ("node", "state protocol security macros platform render zookeeper membership actors api sdk harness cli lab"),
];

/// The directories of the command line.
const COMMANDS: [&str; 3] = ["crates/cli/src", "crates/lab/src", "node/bin"];

/// The directories at the top of the repository, without `target`.
const FOLDERS: [&str; 10] =
    [".ci", "actors", "clients", "crates", "docs", "examples", "membership", "node", "packaging", "tests"];

const NONE: [&str; 0] = [];

#[test]
fn a_crate_uses_only_the_layers_below_it() {
    for (folder, below) in LAYERS {
        let allowed = Vec::from_iter(below.split(' ').map(|name| format!("tenure-{name}")));
        let mut used = dependencies(folder);
        used.retain(|name| name.starts_with("tenure") && !allowed.contains(name));
        assert_eq!(used, NONE, "{folder} must not use these crates");
    }
}

/// An example could also use a dev-dependency, so this test reads the whole manifest.
#[test]
fn the_examples_use_only_the_public_crate() {
    let manifest = read("examples/Cargo.toml");
    let ours = manifest.lines().filter_map(key_of).filter(|name| name.starts_with("tenure"));
    assert_eq!(Vec::from_iter(ours), ["tenure"]);
}

#[test]
fn each_crate_has_a_layer_and_lies_inside_no_other() {
    let manifests = manifests();
    let crates = BTreeSet::from_iter(manifests.iter().map(|manifest| folder_of(manifest)));
    let listed = BTreeSet::from_iter(LAYERS.map(|(folder, _)| folder).into_iter().chain(["examples"]));
    assert_eq!(crates, listed, "add the crate to `LAYERS`");
    for folder in crates {
        let is_placed = ["actors", "examples", "membership", "node"].contains(&folder) || folder_of(folder) == "crates";
        assert!(is_placed, "move {folder} to crates/{}", name_of(folder));
    }
}

/// A search for the name of a crate finds its users. Only a second version needs another name, such as `rand-0-9`.
#[test]
fn a_dependency_has_the_name_of_its_package() {
    let mut renamed = Vec::new();
    for file in manifests().into_iter().chain(["Cargo.toml".to_owned()]) {
        let text = read(&file);
        let keys = Vec::from_iter(text.lines().filter_map(key_of));
        for line in text.lines() {
            let (Some(key), Some((_, rest))) = (key_of(line), line.split_once("package = \"")) else { continue };
            let package = rest.split('"').next().unwrap_or_default();
            let version = key.strip_prefix(package).and_then(|rest| rest.strip_prefix('-'));
            if !(keys.contains(&package) && version.is_some_and(|it| it.starts_with(|c: char| c.is_ascii_digit()))) {
                renamed.push(format!("{file}: {line}"));
            }
        }
    }
    assert_eq!(renamed, NONE);
}

#[test]
fn a_large_library_is_known_only_where_it_belongs() {
    for (library, owners) in [
        ("foca", &["membership"][..]),
        ("ractor", &["actors", "crates/sdk"]),
        ("ractor_cluster", &["actors"]),
        ("redb", &["actors"]),
        ("tokio-rustls", &["crates/security"]),
        ("aws-lc-rs", &["crates/security"]),
        ("axum", &["crates/api", "node"]),
        ("clap", &["crates/cli", "crates/lab", "node"]),
        ("mimalloc", &["node"]),
        ("syn", &["crates/macros"]),
    ] {
        let mut users = LAYERS.map(|(folder, _)| folder).to_vec();
        users.retain(|folder| !owners.contains(folder) && dependencies(folder).iter().any(|name| name == library));
        assert_eq!(users, NONE, "{library} belongs to {owners:?}");
    }
    assert_eq!(lines_with(&["actors/src"], &["ractor_cluster"], &["/links/"]), NONE, "only the links know it");
    assert_eq!(
        lines_with(&["crates/sdk/src"], &["ractor::"], &["/plain/", "/sharded/", "/singleton/"]),
        NONE,
        "only singletons and sharded actors know it"
    );
    assert_eq!(
        lines_with(&["node", "crates/sdk", "crates/cli"], &["object_store::"], &["/store/s3.rs"]),
        NONE,
        "only the bucket knows it"
    );
    assert_eq!(lines_with(&["node/src"], &["mimalloc"], &[]), NONE, "only the binary chooses an allocator");
    assert_eq!(lines_with(&["node/src"], &["clap::"], &[]), NONE, "the library has no flags");
}

#[test]
fn the_state_machines_are_pure() {
    assert_eq!(dependencies("crates/state"), ["bincode", "bytes", "crc32c", "imbl", "serde", "thiserror"]);
    assert_eq!(dependencies("crates/protocol"), ["bytes", "crc32c", "litemap", "serde", "tenure-state", "thiserror"]);
    assert_eq!(
        dependencies("crates/zookeeper"),
        ["base64", "bytes", "md-5", "sha1", "sha2", "tenure-protocol", "tenure-state"]
    );
    let impure =
        ["HashMap", "HashSet", "Instant", "SystemTime", "std::net", "std::fs", "std::env", "std::thread", "println!"];
    // These files are used only by tests, which may read files.
    let tests = ["tests.rs", "consensus/oracle.rs", "founding/search.rs", "base/forms.rs", "base/coverage.rs"];
    let mut found = lines_with(&["crates/state/src", "crates/protocol/src", "crates/zookeeper/src"], &impure, &tests);
    found.retain(|line| !line.contains("net::SocketAddr"));
    assert_eq!(found, NONE);
}

/// `Output` escapes control characters. A file that prints in another way is listed here, with its reason.
#[test]
fn the_binary_prints_text_only_through_its_output() {
    let direct = [
        "shell/output.rs",
        "shell/live_screen.rs",     // escapes its lines
        "shell/parent.rs",          // escapes the name of a program
        "shell/question.rs",        // asks fixed questions
        "shell/signals.rs",         // polls stdout
        "access/secret.rs",         // sets the mode of stdout
        "coordination/terminal.rs", // asks if stdout is a terminal
        "node/log.rs",              // escapes its fields
    ];
    // These print a value that the user has asked for, or a file.
    let verbatim = [
        "shell/output.rs",
        "access/secret.rs",
        "keys/kv/mod.rs",
        "tasks/map/printer.rs",
        "tasks/outputs/mod.rs",
        "tasks/run/printer.rs",
        "tasks/steps/script/",
        "tasks/task.rs",
        "tasks/task_logs/mod.rs",
        "bin/main.rs",
        "data/backup.rs",
    ];
    let streams = ["print!(", "println!(", "io::stdout", "io::stderr", "(stdout())", " stdout()", " stderr()"];
    let unescaped = ["output.bytes(", "output.try_bytes(", "printer.try_bytes(", ".complaints("];
    for (words, allowed) in [(&streams[..], &direct[..]), (&unescaped, &verbatim)] {
        assert_eq!(lines_with(&COMMANDS, words, allowed), NONE, "use `Output::line`, `note` or `table`");
    }
}

#[test]
fn callers_take_their_paths_from_the_endpoints() {
    let mut files = sources(&[&COMMANDS[..], &["crates/sdk/src"]].concat());
    files.retain(|file| !file.ends_with("tests.rs") && code(&read(file)).any(|line| line.contains("\"/v1/")));
    assert_eq!(files, NONE, "use the endpoint that `tenure-api` declares");
}

/// A comparison with the floor's own number is about an older cluster, too. So after the floor has risen, this test
/// lists the code that can be deleted, and the rules that must move to the migration.
#[test]
fn only_the_migration_names_old_versions() {
    let mut files = sources(&LAYERS.map(|(folder, _)| folder));
    files.retain(|file| !["/migration/", "/tests/", "tests.rs"].iter().any(|part| file.contains(part)));
    let mut found = BTreeSet::new();
    for file in files {
        for (number, line) in (1..).zip(code(&read(&file))) {
            if named_versions(line).any(|version| version <= Version::FLOOR) {
                found.insert(format!("{file}:{number}: {}", line.trim()));
            }
        }
    }
    assert_eq!(Vec::from_iter(found), NONE, "delete it, or name its rule in crates/state/src/migration/rules.rs");
}

#[test]
fn each_spelling_of_a_version_is_found() {
    let line = "Version::FIRST, Version::V9, Some(Version(10)), 4, V11 => field, Version::FLOOR, IpAddr::V4(address)";
    assert_eq!(BTreeSet::from_iter(named_versions(line).map(|version| version.0)), [1, 9, 10, 11].into());
}

/// Returns the cluster versions that a line of code names with a number, also in a field of `numbered!`.
fn named_versions(line: &str) -> impl Iterator<Item = Version> {
    let rests = ["Version::V", "Version(", ", V"].into_iter().flat_map(|mark| line.split(mark).skip(1));
    let numbers = rests.filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok());
    numbers.chain(line.contains("Version::FIRST").then_some(1)).map(Version)
}

#[test]
fn the_subjects_of_a_crate_import_each_other_in_no_circle() {
    let exempt = [
        "crates/sdk/src/client",       // a type and its parts may import each other
        "crates/sdk/src/migration/",   // reads the old forms of all subjects
        "crates/cli/src/cluster/top/", // shows all subjects
    ];
    for folder in ["crates/sdk/src", "node/src"].into_iter().chain(COMMANDS) {
        let imports = imports(folder, &exempt);
        assert!(imports.values().any(|used| !used.is_empty()), "{folder}: the imports are found");
        assert_eq!(circles(imports), Imports::new(), "in {folder}");
    }
}

#[test]
fn the_links_of_the_docs_lead_somewhere() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = prose(&page);
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { format!("{}/{file}", folder_of(&page)) };
            if !exists(&target) || !(anchor.is_empty() || anchors(&target).contains(anchor)) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert_eq!(broken, NONE);
}

#[test]
fn each_page_is_in_the_site_and_in_the_index() {
    const LISTS: [&str; 2] = ["docs/SUMMARY.md", "docs/README.md"];
    for list in LISTS {
        let (text, mut pages) = (read(list), pages());
        pages.retain(|page| !LISTS.contains(&page.as_str()));
        pages.retain(|page| page.strip_prefix("docs/").is_some_and(|path| !text.contains(&format!("]({path})"))));
        assert_eq!(pages, NONE, "add the page to {list}");
    }
}

/// A page names a path in backticks, from the top of the repository or from its own directory. Code names pages.
#[test]
fn the_named_paths_exist() {
    // Capitals, as in `tests/SUBJECT`, stand for any name.
    let is_plain =
        |word: &str| word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "/._-".contains(c));
    let is_path = |word: &&str| word.split_once('/').is_some_and(|(top, _)| FOLDERS.contains(&top)) && is_plain(word);
    let mut missing = Vec::new();
    for page in pages() {
        let text = prose(&page);
        let paths = text.split('`').skip(1).step_by(2).filter(is_path);
        let lost = paths.filter(|path| !exists(path) && !exists(&format!("{}/{path}", folder_of(&page))));
        missing.extend(lost.map(|path| format!("{page}: {path}")));
    }
    for file in sources(&FOLDERS) {
        let text = read(&file);
        let pages = text.split(['`', '"', ' ']).filter(|word| is_path(word) && word.ends_with(".md"));
        missing.extend(pages.filter(|page| !exists(page)).map(|page| format!("{file}: {page}")));
    }
    assert_eq!(missing, NONE);
}

#[test]
fn the_rust_examples_of_the_docs_are_compiled() {
    let library = read("node/src/lib.rs");
    let mut pages = pages();
    pages.retain(|page| read(page).contains("```rust"));
    pages.retain(|page| !library.contains(&format!("../../{}\"", page.trim_start_matches("./"))));
    assert_eq!(pages, NONE, "add the page to `mod guides` in node/src/lib.rs");
}

/// Without `--locked`, Cargo ignores `Cargo.lock` and installs with versions of dependencies that no test has seen.
#[test]
fn docs_and_messages_install_with_the_lock_file() {
    let mut unlocked = Vec::new();
    for file in pages().into_iter().chain(sources(&FOLDERS)).filter(|file| name_of(file) != "tidy.rs") {
        for (number, line) in (1..).zip(read(&file).lines()) {
            let mut arguments = line.split("cargo install").skip(1).filter_map(|rest| rest.split(['`', '#']).next());
            if arguments.any(|arguments| !arguments.contains("--locked")) {
                unlocked.push(format!("{file}:{number}: {}", line.trim()));
            }
        }
    }
    assert_eq!(unlocked, NONE, "write `cargo install --locked`");
}

/// The top-level modules of a crate, each with the other ones that it names.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns the imports of the crate in a directory. It skips tests and the `exempt` paths.
fn imports(folder: &str, exempt: &[&str]) -> Imports {
    let is_module = |name: &str| exists(&format!("{folder}/{name}")) || exists(&format!("{folder}/{name}.rs"));
    let mut imports = Imports::new();
    for file in sources(&[folder]) {
        let path = file[folder.len() + 1..].trim_end_matches(".rs").trim_end_matches("/mod");
        let parts: Vec<&str> = path.split('/').collect();
        let is_outside = parts.iter().any(|part| ["lib", "main", "tests", "fixtures", "forms"].contains(part));
        if is_outside || exempt.iter().any(|exempt| file.starts_with(exempt)) {
            continue;
        }
        let text = read(&file);
        let roots = ["crate::".to_owned(), "super::".repeat(parts.len())];
        for path in code(&text).flat_map(|line| roots.iter().flat_map(move |root| line.split(root.as_str()).skip(1))) {
            let name = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            // A re-export or a group would hide a circle.
            assert!(!name.is_empty() && is_module(name), "{file}: name the module that defines {path}");
            if name != parts[0] {
                imports.entry(parts[0].to_owned()).or_default().insert(name.to_owned());
            }
        }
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

/// Returns the sorted names of the dependencies of the crate in a directory, without its dev-dependencies.
fn dependencies(folder: &str) -> Vec<String> {
    let manifest = read(&format!("{folder}/Cargo.toml"));
    let sections = manifest.split("\n[").filter_map(|section| section.split_once("]\n"));
    let sections = sections.filter(|(title, _)| title.rsplit('.').next() == Some("dependencies"));
    let mut names = Vec::from_iter(sections.flat_map(|(_, body)| body.lines()).filter_map(key_of).map(str::to_owned));
    names.sort();
    names
}

/// Returns the key with which a line of a manifest begins.
fn key_of(line: &str) -> Option<&str> {
    line.split(['.', ' ', '#']).next().filter(|key| !key.is_empty())
}

/// Returns the manifests of all crates, without the workspace's own.
fn manifests() -> Vec<String> {
    files(&FOLDERS).into_iter().filter(|file| name_of(file) == "Cargo.toml").collect()
}

/// Returns the lines of Rust below `folders` that contain one of `words` outside comments. It skips a file whose path
/// contains one of `allowed`.
fn lines_with(folders: &[&str], words: &[&str], allowed: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for file in sources(folders).iter().filter(|file| !allowed.iter().any(|part| file.contains(part))) {
        for (number, line) in (1..).zip(read(file).lines()) {
            if words.iter().any(|word| without_comment(line).contains(word)) {
                found.push(format!("{file}:{number}: {}", line.trim()));
            }
        }
    }
    found
}

/// Returns the lines of a source file before its module of tests, without their comments.
fn code(text: &str) -> impl Iterator<Item = &str> {
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().lines().map(without_comment)
}

fn without_comment(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

/// Returns the anchors of the headings of a page, as GitHub spells them.
fn anchors(page: &str) -> BTreeSet<String> {
    let text = prose(page).to_lowercase();
    let headings = text.lines().filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let is_dropped = |c: char| !c.is_alphanumeric() && !"-_".contains(c);
    headings.map(|heading| heading.replace(' ', "-").replace(is_dropped, "")).collect()
}

/// Returns the text of a page without its blocks of code.
fn prose(page: &str) -> String {
    read(page).split("```").step_by(2).collect()
}

fn pages() -> Vec<String> {
    entries(".").into_iter().chain(files(&FOLDERS)).filter(|file| file.ends_with(".md")).collect()
}

fn sources(folders: &[&str]) -> Vec<String> {
    files(folders).into_iter().filter(|file| file.ends_with(".rs")).collect()
}

/// Returns the files below these directories, without hidden ones and without those that tools generate.
fn files(folders: &[&str]) -> Vec<String> {
    let is_generated =
        |name: &str| name.starts_with('.') || ["target", "build", "node_modules", "__pycache__"].contains(&name);
    let entries = folders.iter().flat_map(|folder| entries(folder)).filter(|path| !is_generated(name_of(path)));
    entries.flat_map(|path| if Path::new(ROOT).join(&path).is_dir() { files(&[&path]) } else { vec![path] }).collect()
}

fn entries(folder: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(Path::new(ROOT).join(folder)).unwrap_or_else(|error| panic!("{folder}: {error}"));
    entries.map(|entry| format!("{folder}/{}", entry.expect("a readable entry").file_name().display())).collect()
}

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn exists(path: &str) -> bool {
    Path::new(ROOT).join(path).exists()
}

fn folder_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(folder, _)| folder)
}

fn name_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// The top of the repository. All other paths in this file are relative to it.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
