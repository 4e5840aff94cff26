//! The settings that an application's node takes from environment variables.

use std::ffi::OsString;

use tenure_actors::Storage;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_protocol::Profile;

use super::Builder;

impl Builder {
    /// Lets environment variables override the settings of this builder, wherever this call stands among the others.
    /// So one binary runs on every machine, and in a [`ProcessCluster`](crate::testing::ProcessCluster).
    ///
    /// The variables mean the same as for `tenure node`. One that is unset or empty changes nothing.
    ///
    /// | variable | overrides |
    /// |---|---|
    /// | `TENURE_CLUSTER` | the name of the cluster |
    /// | `TENURE_DATA` | [`data_dir`](Self::data_dir); an [ephemeral](Self::ephemeral) node stays ephemeral |
    /// | `TENURE_LISTEN`, `TENURE_ADVERTISE` | [`listen`](Self::listen), [`advertise`](Self::advertise) |
    /// | `TENURE_HTTP` | [`http`](Self::http) |
    /// | `TENURE_JOIN` | [`join`](Self::join), with commas between the addresses |
    /// | `TENURE_LABEL` | [`label`](Self::label), as in `name=n1,zone=west` |
    /// | `TENURE_SLOTS` | [`slots`](Self::slots) |
    /// | `TENURE_PROFILE` | [`profile`](Self::profile): `dev`, `lan` or `wan` |
    /// | `TENURE_SECRET_FILE` | [`secret_file`](Self::secret_file) |
    pub fn configure_from_env(mut self) -> Self {
        self.reads_environment = true;
        self
    }

    /// Applies the variables that `lookup` finds.
    pub(super) fn overridden_by(mut self, lookup: impl Fn(&str) -> Option<OsString>) -> Result<Self, Diagnostic> {
        let value = |name| lookup(name).filter(|value| !value.is_empty());
        if let Some(directory) = value("TENURE_DATA").filter(|_| self.storage != Storage::Memory) {
            self = self.data_dir(directory);
        }
        if let Some(file) = value("TENURE_SECRET_FILE") {
            self = self.secret_file(file);
        }
        for (name, set) in TEXT_SETTINGS {
            let Some(value) = value(name) else { continue };
            let invalid = |why| Diagnostic::new(Code::Config, format!("the environment variable {name}: {why}"));
            let text = value.to_str().ok_or_else(|| invalid("its value is not UTF-8".to_owned()))?;
            self = set(self, text.trim()).map_err(invalid)?;
        }
        Ok(self)
    }
}

type Setter = fn(Builder, &str) -> Result<Builder, String>;

const TEXT_SETTINGS: [(&str, Setter); 8] = [
    ("TENURE_CLUSTER", |builder, text| Ok(Builder { cluster: parse::cluster(text)?, ..builder })),
    ("TENURE_LISTEN", |builder, text| Ok(builder.listen(parse::address(text)?))),
    ("TENURE_ADVERTISE", |builder, text| Ok(builder.advertise(parse::address(text)?))),
    ("TENURE_HTTP", |builder, text| Ok(builder.http(parse::address(text)?))),
    ("TENURE_JOIN", |builder, text| Ok(builder.join([text]))),
    ("TENURE_LABEL", |builder, text| {
        let mut labels = text.split(',').map(parse::label);
        labels.try_fold(builder, |builder, label| label.map(|(key, value)| builder.label(key, value)))
    }),
    ("TENURE_SLOTS", |builder, text| {
        Ok(builder.slots(text.parse().map_err(|_| format!("{text:?} is not a number of slots"))?))
    }),
    ("TENURE_PROFILE", |builder, text| match text {
        "dev" => Ok(builder.profile(Profile::DEV)),
        "lan" => Ok(builder.profile(Profile::LAN)),
        "wan" => Ok(builder.profile(Profile::WAN)),
        _ => Err(format!("{text:?} is not a profile; use dev, lan or wan")),
    }),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;

    fn with(builder: Builder, variables: &[(&str, &str)]) -> Result<Builder, Diagnostic> {
        builder.overridden_by(|name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into()))
    }

    #[test]
    fn variables_override_the_code_and_empty_ones_do_not() {
        let builder = Node::builder("shop").listen("127.0.0.1:1").slots(2).label("zone", "west");
        let variables =
            [("TENURE_LISTEN", "127.0.0.1:2"), ("TENURE_SLOTS", ""), ("TENURE_LABEL", "name=n1"), ("TENURE_DATA", "d")];
        let builder = with(builder, &variables).unwrap();
        assert_eq!((&*builder.listen, builder.slots, builder.labels.len()), ("127.0.0.1:2", 2, 2));
        assert_eq!(builder.storage, Storage::Folder("d".into()));
        assert_eq!(with(Node::builder("shop").ephemeral(), &variables).unwrap().storage, Storage::Memory);
    }

    #[test]
    fn an_invalid_value_is_refused_with_its_variable() {
        for (name, value) in [("TENURE_SLOTS", "many"), ("TENURE_PROFILE", "fast"), ("TENURE_LABEL", "west")] {
            let error = with(Node::builder("shop"), &[(name, value)]).unwrap_err();
            assert!(error.message.contains(name) && error.message.contains(value), "{}", error.message);
        }
    }
}
