//! The ids of the GPUs that a node or an external worker offers.
//!
//! Each attempt that requests GPUs gets some of these ids in `CUDA_VISIBLE_DEVICES`, so that two attempts never share a
//! GPU. The operator names the ids, or only their number. The worker itself may be restricted by the same variable, for
//! example under Slurm, and then *inherits* the ids from it.

/// The variable that restricts a process to some GPUs.
pub const VARIABLE: &str = "CUDA_VISIBLE_DEVICES";

/// The variable that AMD's runtime prefers to [`VARIABLE`].
pub(super) const AMD_VARIABLE: &str = "HIP_VISIBLE_DEVICES";

/// The greatest number of GPUs of one worker.
pub const MAX: usize = 256;

/// Returns the GPUs to which this process is restricted, if it is.
#[must_use]
pub fn inherited() -> Option<Vec<String>> {
    let listed = |name| std::env::var_os(name).map(|list| visible(&list.to_string_lossy()));
    listed(AMD_VARIABLE).filter(|ids| !ids.is_empty()).or_else(|| listed(VARIABLE))
}

/// Returns the first `count` of these ids, or all without a count. Without ids, the GPUs are numbered from 0.
///
/// # Errors
///
/// The reason, if an id is invalid, or if there are too few or too many.
pub fn choose(count: Option<u64>, mut ids: Vec<String>) -> Result<Vec<String>, String> {
    check(&ids)?;
    let Some(count) = count else { return Ok(ids) };
    check_count(count)?;
    if ids.is_empty() {
        return Ok((0..count).map(|id| id.to_string()).collect());
    }
    if count > ids.len() as u64 {
        return Err(format!("cannot offer {count} GPUs, because the only ids are `{}`", ids.join(",")));
    }
    ids.truncate(count as usize);
    Ok(ids)
}

/// Returns the first `count` of the [`inherited`] ids, or all without a count. An empty list allows no GPU.
///
/// # Errors
///
/// The reason, if there are too few.
pub fn choose_inherited(count: Option<u64>, ids: Vec<String>) -> Result<Vec<String>, String> {
    if ids.is_empty() && count.is_some_and(|count| count > 0) {
        return Err(format!("cannot offer GPUs, because {VARIABLE} hides all of them; unset it, or name their ids"));
    }
    choose(count, ids)
}

/// Checks that ids differ and fit into [`VARIABLE`].
///
/// # Errors
///
/// The reason, if they do not.
pub fn check(ids: &[String]) -> Result<(), String> {
    check_count(ids.len() as u64)?;
    for (index, id) in ids.iter().enumerate() {
        if !is_id(id) {
            let id: String = id.escape_debug().take(ID_MAX).collect();
            return Err(format!(
                "`{id}` is not the id of a GPU; use its number or UUID, with at most {ID_MAX} letters, digits or `-_./:`"
            ));
        }
        if ids[..index].contains(id) {
            return Err(format!("the GPU `{id}` is named twice"));
        }
    }
    Ok(())
}

fn check_count(count: u64) -> Result<(), String> {
    if count > MAX as u64 { Err(format!("{count} GPUs are more than the {MAX} allowed")) } else { Ok(()) }
}

/// Reads a value of [`VARIABLE`]. As in CUDA, an invalid entry such as `-1` ends the list.
fn visible(list: &str) -> Vec<String> {
    let mut ids: Vec<String> = Vec::new();
    for id in list.split(',').map(str::trim).take_while(|id| is_id(id)).take(MAX) {
        if !ids.iter().any(|known| known == id) {
            ids.push(id.to_owned());
        }
    }
    ids
}

/// Returns true if the string can be the id of one GPU.
fn is_id(text: &str) -> bool {
    (1..=ID_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte))
        && !text.starts_with('-')
        && !NON_ID_WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// The greatest length of an id, in bytes.
const ID_MAX: usize = 128;

/// Words of Slurm and of container runtimes that name no single device.
const NON_ID_WORDS: [&str; 4] = ["NoDevFiles", "none", "void", "all"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherited_ids_stay_unchanged_up_to_an_invalid_one() {
        assert_eq!(visible("3, GPU-8f6e,3,-1,0"), ["3", "GPU-8f6e"]);
        assert!(["", "-1", "NoDevFiles"].into_iter().all(|list| visible(list).is_empty()));
    }

    #[test]
    fn a_count_takes_the_first_ids() {
        assert_eq!(choose(Some(1), visible("5,7")).unwrap(), ["5"]);
        assert_eq!(choose(Some(2), Vec::new()).unwrap(), ["0", "1"]);
        assert!(choose(Some(3), visible("5,7")).is_err() && choose(Some(u64::MAX), Vec::new()).is_err());
    }

    #[test]
    fn hidden_gpus_are_not_offered() {
        for list in ["", "-1", "NoDevFiles"] {
            assert!(choose_inherited(Some(1), visible(list)).is_err(), "{list:?}");
            assert_eq!(choose_inherited(Some(0), visible(list)), Ok(Vec::new()));
            assert_eq!(choose_inherited(None, visible(list)), Ok(Vec::new()));
        }
        assert_eq!(choose_inherited(Some(1), visible("5,7")).unwrap(), ["5"]);
    }

    #[test]
    fn repeated_and_invalid_ids_are_refused() {
        for second in ["0", "", "1,2", "1\0", "-1"] {
            assert!(check(&["0".to_owned(), second.to_owned()]).is_err(), "{second:?}");
        }
    }
}
