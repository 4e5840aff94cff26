//! Query strings. A query is a struct whose fields are its parameters.
//!
//! The macro `query!` declares such a struct for an endpoint. From that one declaration, a client writes the query
//! string (`add`), a node parses it (`QueryReader`), and a test describes it in `/openapi.json`. `QueryParameter`
//! converts the value of one field. The functions at the end of the file decode percent escapes.

use std::borrow::Cow;
use std::str::FromStr;
use std::time::Duration;

use tenure_protocol::{Fence, Revision, TaskId};

use crate::diagnostic::{Code, Diagnostic};
use crate::parse;
use crate::request::Request;

/// Declares a query struct. The comment of a field describes its parameter in `/openapi.json`.
///
/// * `field = "name"` gives a parameter another name than its field.
/// * `as Id('s')` or `as Word(…)` gives the format of a string in `/openapi.json` (see `ParameterStyle`).
/// * `ignores` takes a closure that returns the parameters that have no meaning in the given query, such as `from`
///   without `watch`. An invalid value of such a parameter is not an error.
macro_rules! query {
    (
        $(#[doc = $about:literal])+
        $name:ident {
            $($(#[doc = $meaning:literal])+ $field:ident $(= $renamed:literal)?: $type:ty $(as $form:expr)?,)+
        }
        $(ignores $ignored:expr)?
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[doc = $meaning])+ pub $field: $type,)+
        }

        impl $crate::endpoint::Input for $name {
            type Sent = Self;

            fn write(sent: &Self, mut request: $crate::request::Request) -> $crate::request::Request {
                $(request = $crate::endpoint::query::add(request, query!(@or $($renamed,)? stringify!($field)), &sent.$field);)+
                request
            }

            fn read(
                query: &str,
                _: Result<bytes::Bytes, $crate::diagnostic::Diagnostic>,
            ) -> Result<Self, $crate::diagnostic::Diagnostic> {
                let known = [$(query!(@or $($renamed,)? stringify!($field))),+];
                let mut reader = $crate::endpoint::query::QueryReader::new(query, &known)?;
                let query = Self { $($field: reader.take(query!(@or $($renamed,)? stringify!($field))),)+ };
                let ignored: fn(&Self) -> &'static [&'static str] = query!(@or $($ignored,)? |_| &[]);
                reader.finish(ignored(&query)).map(|()| query)
            }
        }

        #[cfg(test)]
        impl $crate::openapi::Described for $name {
            fn describe(operation: &mut $crate::openapi::OpenApiOperation<'_>) {
                #[allow(unused_imports, reason = "only some parameters name a form")]
                use $crate::openapi::ParameterStyle::{Id, Word};
                $(operation.query(
                    query!(@or $($renamed,)? stringify!($field)),
                    query!(@or $($form,)? <$type as $crate::openapi::HasForm>::FORM),
                    concat!($($meaning),+),
                );)+
            }
        }
    };
    // Expands to its first argument. `@or $($optional,)? default` is thus the optional value, or else the default.
    (@or $first:expr $(, $default:expr)?) => { $first };
}

/// The type of a field of a query. Its default stands for a missing parameter.
pub(crate) trait QueryParameter: Default {
    /// Parses the decoded value of a parameter.
    fn read(text: &str) -> Result<Self, Diagnostic>;

    /// Returns the value of the parameter, or `None` if it is left out.
    fn write(&self) -> Option<String>;
}

/// Returns true if a flag with this value is set: it has none, or `true` or `1`. Python's clients write `True`.
#[must_use]
pub fn is_set(value: &str) -> bool {
    ["", "true", "True", "1"].contains(&value)
}

impl QueryParameter for bool {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        Ok(is_set(text))
    }

    fn write(&self) -> Option<String> {
        self.then(String::new)
    }
}

/// A flag that is set by default.
impl QueryParameter for Option<bool> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        Ok(Some(is_set(text)))
    }

    fn write(&self) -> Option<String> {
        self.map(|is_on| is_on.to_string())
    }
}

impl QueryParameter for Option<String> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        Ok(Some(text.to_owned()))
    }

    fn write(&self) -> Option<String> {
        self.clone()
    }
}

impl QueryParameter for Option<u32> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        number(text, "a number").map(Some)
    }

    fn write(&self) -> Option<String> {
        self.map(|number| number.to_string())
    }
}

impl QueryParameter for Option<u64> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        number(text, "a number").map(Some)
    }

    fn write(&self) -> Option<String> {
        self.map(|number| number.to_string())
    }
}

impl QueryParameter for Option<Duration> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        parse::duration(text).map(Some).map_err(usage)
    }

    fn write(&self) -> Option<String> {
        self.map(|duration| format!("{}ms", duration.as_millis()))
    }
}

/// An empty value counts as missing, so that a client can ask for the first page with an empty `after` or with `t0`.
impl QueryParameter for Option<TaskId> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        (!text.is_empty()).then(|| parse::task(text).map_err(usage)).transpose()
    }

    fn write(&self) -> Option<String> {
        self.map(|task| task.to_string())
    }
}

impl QueryParameter for Option<Revision> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        let revision = number(text, "a revision").map_err(|why| why.hint("send the `revision` of the last answer"))?;
        Ok(Some(Revision(revision)))
    }

    fn write(&self) -> Option<String> {
        self.map(|revision| revision.0.to_string())
    }
}

impl QueryParameter for Option<Fence> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        let fence = number(text, "a fence").map_err(|why| why.hint("send the `next` of the last page as `after`"))?;
        Ok(Some(Fence(fence)))
    }

    fn write(&self) -> Option<String> {
        self.map(|fence| fence.0.to_string())
    }
}

/// Adds a parameter to a request, unless it is left out.
pub(crate) fn add(request: Request, name: &str, value: &impl QueryParameter) -> Request {
    match value.write() {
        Some(value) => request.parameter(name, &value),
        None => request,
    }
}

/// A query string that is being read into a struct.
pub(crate) struct QueryReader<'a> {
    given: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    invalid: Vec<(&'static str, Diagnostic)>,
}

impl<'a> QueryReader<'a> {
    /// Splits a query string. An unknown name is an error, because it is probably misspelt.
    pub(crate) fn new(query: &'a str, known: &[&str]) -> Result<Self, Diagnostic> {
        let pairs =
            query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let given: Vec<_> = pairs.map(|(name, value)| (unescape(name), unescape(value))).collect();
        match given.iter().find(|(name, _)| !known.contains(&name.as_ref())) {
            Some((name, _)) => Err(usage(format!("unknown parameter `{}`", name.escape_debug()))
                .hint(format!("known parameters: {}", known.join(", ")))),
            None => Ok(Self { given, invalid: Vec::new() }),
        }
    }

    /// Returns the first value of a parameter. An invalid one is reported by [`QueryReader::finish`].
    pub(crate) fn take<T: QueryParameter>(&mut self, name: &'static str) -> T {
        let Some((_, text)) = self.given.iter().find(|(given, _)| given == name) else { return T::default() };
        T::read(text).map_err(|why| self.invalid.push((name, why))).unwrap_or_default()
    }

    /// Returns the error of the first invalid parameter that is not ignored.
    pub(crate) fn finish(self, ignored: &[&str]) -> Result<(), Diagnostic> {
        self.invalid.into_iter().find(|(name, _)| !ignored.contains(name)).map_or(Ok(()), |(_, why)| Err(why))
    }
}

fn number<T: FromStr>(text: &str, what: &str) -> Result<T, Diagnostic> {
    text.parse().map_err(|_| usage(format!("`{}` is not {what}", text.escape_debug())))
}

fn usage(why: String) -> Diagnostic {
    Diagnostic::new(Code::Usage, why)
}

/// Decodes percent signs and pluses.
fn unescape(text: &str) -> Cow<'_, str> {
    if text.contains('+') {
        Cow::Owned(unescaped_text(&text.replace('+', " ")).into_owned())
    } else {
        unescaped_text(text)
    }
}

/// Returns true if a path or query is valid UTF-8 after decoding.
#[must_use]
pub fn is_text(escaped: &str) -> bool {
    !escaped.contains('%') || std::str::from_utf8(&unescaped_path(escaped)).is_ok()
}

/// Like [`unescaped_path`], but replaces invalid UTF-8.
#[must_use]
pub fn unescaped_text(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return Cow::Borrowed(text);
    }
    Cow::Owned(String::from_utf8_lossy(&unescaped_path(text)).into_owned())
}

/// Decodes only percent signs, as in a path.
#[must_use]
pub fn unescaped_path(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let (byte, after) = split_escape(rest).unwrap_or((first, after));
        bytes.push(byte);
        rest = after;
    }
    bytes
}

/// Returns the byte of a leading escape such as `%2F`, and the text after it.
fn split_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let [b'%', high, low, rest @ ..] = text else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    Some(((digit(*high)? * 16 + digit(*low)?) as u8, rest))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::endpoint::Input;
    use crate::keys::kv::{self, KeysQuery};
    use crate::pages::PageQuery;

    fn read<Q: Input>(query: &str) -> Result<Q, Diagnostic> {
        Q::read(query, Ok(Bytes::new()))
    }

    #[test]
    fn escapes_are_undone() {
        assert_eq!(unescape("a%2Fb+c%20d"), "a/b c d");
        assert_eq!(unescape("100%"), "100%");
        assert_eq!(unescape("%zz%4"), "%zz%4");
        assert_eq!(unescaped_text("a+b%+f%%41%ü"), "a+b%+f%A%ü");
        for byte in 0..=u8::MAX {
            let escaped = format!("%{byte:02x}-%{byte:02X}");
            assert_eq!(unescaped_path(&escaped), [byte, b'-', byte]);
            assert_eq!(is_text(&escaped), byte.is_ascii());
        }
    }

    #[test]
    fn a_misspelt_parameter_is_refused_with_the_known_ones() {
        let error = read::<PageQuery>("limt=3").unwrap_err();
        assert_eq!(error.hint.as_deref(), Some("known parameters: after, limit"));
    }

    #[test]
    fn a_node_reads_the_query_that_a_client_has_written() {
        let (prefix, wait) = (Some("a&b=c+ü,".to_owned()), Some(Duration::from_millis(1500)));
        let query = KeysQuery { prefix, watch: true, from: Some(7), wait, ..KeysQuery::default() };
        let path = kv::LIST.request((), &query).path;
        assert_eq!(path, "/v1/kv?prefix=a%26b%3Dc%2B%C3%BC,&watch&from=7&wait=1500ms");
        assert_eq!(read(path.split_once('?').unwrap().1), Ok(query));
    }

    #[test]
    fn an_invalid_value_is_refused_unless_its_parameter_is_ignored() {
        assert_eq!(read::<KeysQuery>("watch&from=x").unwrap_err().message, "`x` is not a number");
        assert_eq!(read("from=x"), Ok(KeysQuery::default()));
    }
}
