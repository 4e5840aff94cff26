//! Enum fields, whose value is one of a fixed set of strings.

/// Defines an enum whose variants are strings in JSON. An unknown string from another release is kept in the variant
/// `Other`.
macro_rules! words {
    ($(#[doc = $about:literal])* $name:ident { $($(#[doc = $meaning:literal])* $variant:ident = $word:literal,)+ }) => {
        $(#[doc = $about])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[doc = $meaning])* $variant,)+
            /// A value that this release does not know.
            Other(String),
        }

        impl $name {
            /// All values that this release knows.
            pub const WORDS: &'static [&'static str] = &[$($word),+];

            /// Returns the value as a string.
            #[must_use]
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Other(word) => word,
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    other => Self::Other(other.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        #[cfg(test)]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                let meanings = [$(format!("* `{}`:{}", $word, concat!($($meaning),*))),+].join("\n");
                let description = format!("{}\n\n{meanings}", concat!($($about),*).trim());
                schemars::json_schema!({"type": "string", "enum": Self::WORDS, "description": description})
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
                String::deserialize(source).map(|word| Self::from(word.as_str()))
            }
        }
    };
}

#[cfg(test)]
mod tests {
    words! {
        /// A colour.
        Colour {
            /// Red.
            Red = "red",
        }
    }

    #[test]
    fn a_word_of_a_later_release_is_kept() {
        let colours: Vec<Colour> = serde_json::from_str(r#"["red","blue"]"#).expect("it is JSON");
        assert_eq!(colours, [Colour::Red, Colour::Other("blue".into())]);
        assert_eq!(serde_json::to_string(&colours).expect("it has a text"), r#"["red","blue"]"#);
        assert_eq!(Colour::WORDS, ["red"]);
    }
}
