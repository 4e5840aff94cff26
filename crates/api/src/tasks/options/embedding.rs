//! The macros that insert a table of options into the declaration of a type.
//!
//! `#[serde(flatten)]` cannot do this, because requests deny unknown fields and keep their payload as raw JSON.
//!
//! A table is a macro that calls another macro with its rows as a further argument. Both macros here work on three
//! lists: the head of the declaration, the members that are done, and the rest. They copy members up to the name of a
//! table, let that table call them back, and continue after it.

/// Declares a struct in which `..table,` stands for an optional field for each row of that table.
macro_rules! with_options {
    ($(#[$attribute:meta])* pub struct $name:ident { $($body:tt)* }) => {
        with_options! { [$(#[$attribute])* pub struct $name] [] [$($body)*] }
    };
    // The rest names a table.
    (
        $head:tt [$($done:tt)*]
        [$($(#[$attribute:meta])* pub $field:ident: $type:ty,)* ..$table:ident, $($rest:tt)*]
    ) => {
        $table! { with_options! { $head [$($done)* $($(#[$attribute])* pub $field: $type,)*] [$($rest)*] } }
    };
    // The table has added its rows.
    (
        $head:tt [$($done:tt)*] $rest:tt
        [$($(#[$doc:meta])* $variant:ident = $word:literal, $field:ident: $type:ty => $stored:ident;)*]
    ) => {
        with_options! {
            $head
            [$($done)* $($(#[$doc])* #[serde(skip_serializing_if = "Option::is_none")] pub $field: Option<$type>,)*]
            $rest
        }
    };
    // No table is left.
    ([$($head:tt)*] [$($done:tt)*] [$($rest:tt)*]) => {
        $($head)* { $($done)* $($rest)* }
    };
}
pub(crate) use with_options;

/// Declares an enum as `words!` does, in which `..table,` stands for a variant for each row of that table.
macro_rules! words_with_options {
    ($(#[doc = $about:literal])* $name:ident { $($body:tt)* }) => {
        words_with_options! { [$(#[doc = $about])* $name] [] [$($body)*] }
    };
    // The rest names a table.
    (
        $head:tt [$($done:tt)*]
        [$($(#[doc = $doc:literal])* $variant:ident = $word:literal,)* ..$table:ident, $($rest:tt)*]
    ) => {
        $table! { words_with_options! { $head [$($done)* $($(#[doc = $doc])* $variant = $word,)*] [$($rest)*] } }
    };
    // The table has added its rows.
    (
        $head:tt [$($done:tt)*] $rest:tt
        [$($(#[doc = $doc:literal])* $variant:ident = $word:literal, $field:ident: $type:ty => $stored:ident;)*]
    ) => {
        words_with_options! { $head [$($done)* $($(#[doc = $doc])* $variant = $word,)*] $rest }
    };
    // No table is left.
    ([$($head:tt)*] [$($done:tt)*] [$($rest:tt)*]) => {
        words! { $($head)* { $($done)* $($rest)* } }
    };
}
pub(crate) use words_with_options;
