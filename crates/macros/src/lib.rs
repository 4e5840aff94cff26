//! The macros `#[task]`, `#[actor]` and `#[derive(Message)]`. Their user documentation is at the re-exports in the crate
//! `tenure`.

mod actor;
mod message;
mod task;

/// Documented at the re-export in the crate `tenure`.
#[proc_macro_attribute]
pub fn task(options: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    task::expand(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Documented at the re-export in the crate `tenure`.
#[proc_macro_attribute]
pub fn actor(options: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    actor::expand(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// The type must be an enum.
#[proc_macro_derive(Message, attributes(rpc))]
pub fn message(item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    message::expand(item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}
