//! The settings file with the address and the credentials of a bucket. It has lines of the form `name = value`.
//!
//! The file either has fixed keys, or says `credentials = machine`. In the second case, the S3 client gets temporary
//! credentials for a *role*, an identity that the cloud gives to the machine or the container. A *source* of a role is
//! a group of settings that tell the client where to get these credentials.
//!
//! # Invariants
//!
//! * An error gives the number of a line, and never quotes its content.
//! * A file without keys is refused unless it says `credentials = machine`. An S3 client without keys asks the cloud's
//!   metadata service for the machine's credentials, which must not happen by mistake.
//! * Environment variables are used only with that line, and only the variables for [`ROLE_SOURCES`].

use std::collections::BTreeMap;

/// One setting of the client.
pub(super) struct Setting {
    /// The number of its line, counted from one. Zero for a variable of the environment.
    pub(super) line: usize,
    /// The name in lower case, without `aws_` at its beginning.
    pub(super) name: String,
    pub(super) value: String,
}

/// The variables with which a platform gives a role to a container, by the names of their settings.
pub(super) type RoleVariables = BTreeMap<&'static str, String>;

/// Collects the variables with a function such as [`std::env::var`].
pub(super) fn variables(value_of: impl Fn(&str) -> Option<String>) -> RoleVariables {
    let value_of = |name: &str| value_of(&format!("AWS_{}", name.to_uppercase())).filter(|value| !value.is_empty());
    let names = ROLE_SOURCES.into_iter().flatten().chain([&SESSION_NAME]);
    names.filter_map(|name| Some((*name, value_of(name)?))).collect()
}

/// Returns the settings in the text of a file, and those that the variables add.
pub(super) fn parse(text: &str, variables: &RoleVariables) -> Result<Vec<Setting>, String> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    let mut settings = lines
        .filter(|(_, text)| !text.is_empty() && !text.starts_with('#'))
        .map(|(line, text)| setting(line, text).ok_or_else(|| format!("line {line} is not `name = value`")))
        .collect::<Result<Vec<_>, _>>()?;
    check(&settings)?;
    if has(&settings, CREDENTIALS) {
        add_variables(&mut settings, variables);
    }
    settings.retain(|setting| setting.name != CREDENTIALS);
    Ok(settings)
}

/// Adds the settings that the file lacks. If the file names a source of a role, no other source is added.
fn add_variables(settings: &mut Vec<Setting>, variables: &RoleVariables) {
    let named = ROLE_SOURCES.into_iter().find(|source| source.iter().any(|name| has(settings, name)));
    for (name, value) in variables {
        if !has(settings, name) && named.is_none_or(|source| source.contains(name) || *name == SESSION_NAME) {
            settings.push(Setting { line: 0, name: (*name).to_owned(), value: value.clone() });
        }
    }
}

/// Returns an error message if the client would ignore a role, and so act under
/// another identity than the operator expects.
pub(super) fn ignored_role(settings: &[Setting]) -> Option<String> {
    for source in ROLE_SOURCES {
        let Some(given) = source.iter().find(|name| has(settings, name)) else { continue };
        if has(settings, "access_key_id") {
            return Some(format!("`{given}` has no effect beside keys; replace them with `credentials = machine`"));
        }
        let missing = source.iter().find(|name| !has(settings, name))?;
        return Some(format!("`{given}` has no effect without `{missing}`; add that line"));
    }
    None
}

fn has(settings: &[Setting], name: &str) -> bool {
    settings.iter().any(|setting| setting.name == name)
}

fn setting(line: usize, text: &str) -> Option<Setting> {
    let (name, value) = text.split_once('=')?;
    let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_circumfix(quote, quote));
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

/// The only setting that is ours, and is not passed to the S3 client.
const CREDENTIALS: &str = "credentials";

/// The settings that belong together for a web identity, an ECS task and an EKS pod identity. The client uses the first
/// complete group, or else the metadata service of the machine.
const ROLE_SOURCES: [&[&str]; 3] = [
    &["role_arn", "web_identity_token_file"],
    &["container_credentials_relative_uri"],
    &["container_credentials_full_uri", "container_authorization_token_file"],
];

/// The optional setting of a web identity.
const SESSION_NAME: &str = "role_session_name";

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const MACHINE: &str = "credentials = machine";
    const KEYS: &str = "access_key_id = id\nsecret_access_key = key";

    fn parse(text: &str) -> Result<Vec<Setting>, String> {
        super::parse(text, &RoleVariables::new())
    }

    /// Parses a file in an environment in which these variables have the value `set`.
    fn parse_with(text: &str, set: &[&str]) -> Vec<Setting> {
        super::parse(text, &variables(|name| set.contains(&name).then(|| "set".to_owned()))).unwrap()
    }

    #[test]
    fn the_environment_gives_a_role_only_on_request_and_never_overrules_the_file() {
        let lines = |text: &str, set: &[&str]| {
            Vec::from_iter(parse_with(text, set).iter().map(|it| format!("{}={}", it.name, it.value)))
        };
        let fargate = ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_ACCESS_KEY_ID", "AWS_ENDPOINT_URL"];
        let pod = ["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"];
        assert_eq!(lines(MACHINE, &fargate), ["container_credentials_relative_uri=set"]);
        assert_eq!(lines(MACHINE, &pod), ["role_arn=set", "web_identity_token_file=set"]);
        assert_eq!(lines(KEYS, &pod), ["access_key_id=id", "secret_access_key=key"]);
        assert_eq!(lines(&format!("{MACHINE}\nrole_arn = own"), &pod), ["role_arn=own", "web_identity_token_file=set"]);
        let other_source = format!("{MACHINE}\ncontainer_credentials_relative_uri = /own");
        assert_eq!(lines(&other_source, &pod), ["container_credentials_relative_uri=/own"]);
    }

    #[test]
    fn a_role_without_effect_is_found() {
        let why = |text: &str, set: &[&str]| ignored_role(&parse_with(text, set)).unwrap_or_default();
        let role = format!("{MACHINE}\nrole_arn = own");
        assert!(why(&role, &[]).contains("without `web_identity_token_file`"));
        assert!(why(&format!("{KEYS}\nrole_arn = own"), &[]).contains("beside keys"));
        assert!(why(MACHINE, &["AWS_CONTAINER_CREDENTIALS_FULL_URI"]).contains("authorization_token_file"));
        assert_eq!(why(&role, &["AWS_WEB_IDENTITY_TOKEN_FILE"]), "");
        assert_eq!([why(MACHINE, &[]), why(KEYS, &["AWS_ROLE_ARN"])], ["", ""]);
    }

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
