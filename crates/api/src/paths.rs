//! Expands `~` in paths that no shell has expanded: those in a file, in an environment variable, or after `--flag=`.
//! Other shell syntax, such as `$HOME`, is refused.
//!
//! # Invariants
//!
//! * No path creates a directory with the name `~` or `$HOME` by mistake.
//! * If the path exists literally, for example as `./~/data`, it is never silently replaced by the expanded path,
//!   because it may hold the data of a node. It is used as it is, or reported as ambiguous.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use nix::unistd::User;

/// Returns the path that a user means, with the home directory in place of `~` or `~user` at its beginning.
///
/// # Errors
///
/// The message for the user, if the path is ambiguous or needs a shell.
pub fn expand_home(written: impl AsRef<Path>) -> Result<PathBuf, String> {
    expand_home_in(Path::new(""), written.as_ref())
}

/// Like `expand_home`, but a relative path is taken as relative to `folder`.
///
/// # Errors
///
/// The message for the user, if the path is ambiguous or needs a shell.
pub fn expand_home_in(folder: &Path, written: &Path) -> Result<PathBuf, String> {
    let literal = folder.join(written);
    let mut parts = written.iter();
    let Some(user) = parts.next().and_then(OsStr::to_str).and_then(|first| first.strip_prefix('~')) else {
        return check_shell_syntax(folder, written).map(|()| literal);
    };
    match (home(user), exists(&literal)) {
        (Some(home), false) => {
            check_shell_syntax(&home, parts.as_path())?;
            Ok(home.iter().chain(parts).collect())
        }
        (Some(home), true) => Err(format!(
            "`~{user}` stands for {}, but {} exists, too; write the whole path of the one that you mean",
            home.display(),
            std::path::absolute(&literal).unwrap_or(literal).display()
        )),
        (None, true) => Ok(literal),
        (None, false) => {
            Err(format!("the home directory `~{user}` is not known; write the whole path, or begin with `./`"))
        }
    }
}

/// Returns the home directory of a user, or of the user of this process if the name is empty.
fn home(user: &str) -> Option<PathBuf> {
    let home = if user.is_empty() { std::env::home_dir()? } else { User::from_name(user).ok()??.dir };
    home.is_absolute().then_some(home)
}

/// Refuses an environment variable or a quote in a path, unless a file has this name.
fn check_shell_syntax(folder: &Path, written: &Path) -> Result<(), String> {
    let mut path = folder.to_owned();
    for (index, part) in written.iter().enumerate() {
        path.push(part);
        let part = part.to_string_lossy();
        if has_variable(&part) && !exists(&path) {
            return Err(format!(
                "the variable in `{part}` is not expanded here; write its value, or create the path first if you mean \
                 it literally"
            ));
        }
        if index == 0 && part.starts_with(['"', '\'']) && !exists(&path) {
            return Err("the quotes would become part of this path; write it without them".to_owned());
        }
    }
    Ok(())
}

/// Returns true if a name has `${…}` or `$NAME` in it. Names like `Outer$Inner.class` have neither.
fn has_variable(name: &str) -> bool {
    name.split('$').skip(1).any(|rest| {
        let word = rest.split(|char: char| !char.is_ascii_alphabetic()).next().unwrap_or_default();
        rest.starts_with('{') || (word.len() > 1 && word == word.to_ascii_uppercase())
    })
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_at_the_beginning_is_a_home_folder() {
        let folder = tempfile::tempdir().unwrap();
        let expand_home = |text: &str| expand_home_in(folder.path(), Path::new(text));
        let (own, root) = (std::env::home_dir().unwrap(), User::from_name("root").unwrap().unwrap().dir);
        assert_eq!(expand_home("~"), Ok(own.clone()));
        assert_eq!(expand_home("~//a/b"), Ok(own.join("a/b")));
        assert_eq!(expand_home("~root/a"), Ok(root.join("a")));
        for literal in ["a/~/b", "./~/b", "a~", "/a/~", "price$", "Outer$Inner.class", "it's"] {
            assert_eq!(expand_home(literal), Ok(folder.path().join(literal)));
        }
    }

    #[test]
    fn a_folder_that_is_named_like_the_home_folder_is_not_abandoned() {
        let folder = tempfile::tempdir().unwrap();
        let old = folder.path().join("~/data");
        std::fs::create_dir_all(&old).unwrap();
        let why = expand_home_in(folder.path(), Path::new("~/data")).unwrap_err();
        assert!(why.contains(old.to_str().unwrap()), "{why}");
        assert_eq!(expand_home(&old), Ok(old));
    }

    #[test]
    fn the_syntax_of_a_shell_is_refused_unless_it_is_the_name_of_a_file() {
        for text in ["$HOME/data", "a/${name}/data", "data-$USER", "\"/var/data\"", "~no-such-user/data"] {
            let folder = tempfile::tempdir().unwrap();
            assert!(expand_home_in(folder.path(), Path::new(text)).is_err(), "{text}");
            std::fs::create_dir_all(folder.path().join(text)).unwrap();
            assert_eq!(expand_home_in(folder.path(), Path::new(text)), Ok(folder.path().join(text)));
        }
    }
}
