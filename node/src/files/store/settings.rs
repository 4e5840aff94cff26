//! The file with the address and the keys of a bucket: lines of the form `name = value`.
//!
//! # Invariants
//!
//! * An error names a line, never a part of it.
//! * A file without keys is refused unless it says `credentials = machine`. A client without keys asks the metadata
//!   service of the cloud for those of the machine, which must not happen by mistake.

/// One setting of the client.
pub(super) struct Setting {
    /// The number of its line, counted from one.
    pub(super) line: usize,
    /// The name in lower case, without `aws_` at its beginning.
    pub(super) name: String,
    pub(super) value: String,
}

/// Returns the settings in the text of a file.
pub(super) fn parse(text: &str) -> Result<Vec<Setting>, String> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    let mut settings = lines
        .filter(|(_, text)| !text.is_empty() && !text.starts_with('#'))
        .map(|(line, text)| setting(line, text).ok_or_else(|| format!("line {line} is not `name = value`")))
        .collect::<Result<Vec<_>, _>>()?;
    check(&settings)?;
    settings.retain(|setting| setting.name != CREDENTIALS);
    Ok(settings)
}

fn setting(line: usize, text: &str) -> Option<Setting> {
    let (name, value) = text.split_once('=')?;
    let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let (name, value) = (name.strip_prefix("aws_").unwrap_or(&name), unquoted.unwrap_or(value));
    (!value.is_empty()).then(|| Setting { line, name: name.to_owned(), value: value.to_owned() })
}

fn check(settings: &[Setting]) -> Result<(), String> {
    let value_of = |name: &str| settings.iter().rfind(|it| it.name == name).map(|it| it.value.as_str());
    for Setting { line, value, .. } in settings.iter().filter(|it| it.name.starts_with("endpoint")) {
        match value.split_once("://") {
            Some(("https", _)) => {}
            Some(("http", _)) if value_of("allow_http").is_some() => {}
            _ => {
                return Err(format!(
                    "the endpoint in line {line} needs `https://`, or `http://` and `allow_http = true`"
                ));
            }
        }
    }
    match (value_of("access_key_id"), value_of("secret_access_key"), value_of(CREDENTIALS)) {
        (Some(_), Some(_), None) | (None, None, Some("machine")) => Ok(()),
        _ => Err("it needs either `access_key_id` and `secret_access_key`, or `credentials = machine`".into()),
    }
}

/// The one name that the client does not know.
const CREDENTIALS: &str = "credentials";

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_file_is_read_as_people_write_it() {
        let settings = parse("\u{feff}# keys\r\nAWS_ACCESS_KEY_ID=id\r\n\r\n secret_access_key = \"a#b=\" ").unwrap();
        let read: Vec<_> = settings.iter().map(|it| (it.line, it.name.as_str(), it.value.as_str())).collect();
        assert_eq!(read, [(2, "access_key_id", "id"), (4, "secret_access_key", "a#b=")]);
        assert!(parse("credentials = machine").unwrap().is_empty());
        let plain = "credentials = machine\nendpoint = http://127.0.0.1:1";
        assert!(parse(plain).is_err_and(|why| why.contains("line 2")));
        assert!(parse(&format!("{plain}\nallow_http = true")).is_ok());
    }

    #[test]
    fn no_file_lacks_keys_by_mistake_and_no_error_shows_a_value() {
        let [id, key, machine] = ["access_key_id = hush", "secret_access_key = hush", "credentials = machine"];
        let all =
            [id, key, machine, "credentials = hush", "access_key_id = ''", "endpoint = hush", "hush", "é=\"", "#"];
        let mut rng = StdRng::seed_from_u64(1);
        for length in (0..5).cycle().take(2_000) {
            let lines: Vec<&str> = (0..length).map(|_| all[rng.random_range(0..all.len())]).collect();
            match parse(&lines.join("\n")) {
                Ok(_) => {
                    assert!(lines.contains(&machine) || (lines.contains(&id) && lines.contains(&key)), "{lines:?}")
                }
                Err(why) => assert!(!why.contains("hush"), "{why}"),
            }
        }
    }
}
