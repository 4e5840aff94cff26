//! Expands `#[actor]`: implements `DurableActor` from the methods of an `impl` block, and adds typed handles that call
//! them.
//!
//! | for `impl Account` | has | comes from |
//! |---|---|---|
//! | `AccountHandle` | the public methods | `Client::to` |
//! | `AccountSender` | the public and the internal methods | `Turn::to`, `Turn::timer` |
//! | `AccountAnswers` | the methods that take an answer | `Pending::then` |
//!
//! As for `#[task]`, an error points at the offending token and suggests a valid one.

mod code;
mod method;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use syn::{Error, Ident, ImplItem, ItemImpl, Result, Type};

use self::method::ParsedMethod;

/// A parsed `impl` block.
struct ActorImpl {
    name: Ident,
    /// The block with its methods and helpers, as plain Rust.
    block: ItemImpl,
    /// The items that belong to the trait.
    settings: Vec<ImplItem>,
    methods: Vec<ParsedMethod>,
}

/// Returns the code that replaces `#[actor(options)]` and `item`.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    if !options.is_empty() {
        return Err(Error::new_spanned(
            options,
            "there are no options: write `const KIND: &str = \"…\";` in the block",
        ));
    }
    let block = syn::parse2(item).map_err(|error| Error::new(error.span(), format!("{PLACE}: {error}")))?;
    Ok(ActorImpl::of(block)?.code())
}

impl ActorImpl {
    fn of(mut block: ItemImpl) -> Result<Self> {
        let name = name_of(&block)?;
        let (settings, others): (Vec<_>, _) =
            block.items.into_iter().partition(|item| SETTINGS.iter().any(|name| is_named(item, name)));
        block.items = others;
        for (required, example) in [("KIND", "const KIND: &str = \"account\";"), ("State", "type State = u64;")] {
            if !settings.iter().any(|item| is_named(item, required)) {
                return Err(Error::new(name.span(), format!("the block needs a line such as `{example}`")));
            }
        }
        let mut methods = Vec::new();
        for item in &mut block.items {
            check_spelling(item, &settings)?;
            if let ImplItem::Fn(function) = item {
                methods.extend(ParsedMethod::take_from(function)?);
            }
        }
        if methods.is_empty() {
            return Err(Error::new(name.span(), "the actor has no methods: make a function `pub` or `#[internal]`"));
        }
        Ok(Self { name, block, settings, methods })
    }
}

fn name_of(block: &ItemImpl) -> Result<Ident> {
    if !block.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &block.generics,
            "an actor with methods cannot be generic: implement `DurableActor` instead",
        ));
    }
    last_name(&block.self_ty)
        .filter(|_| block.trait_.is_none())
        .cloned()
        .ok_or_else(|| Error::new_spanned(&block.self_ty, PLACE))
}

/// Refuses an item whose name is one typo away from a setting that the block lacks. Otherwise the setting's default
/// would apply silently.
fn check_spelling(item: &ImplItem, settings: &[ImplItem]) -> Result<()> {
    let Some(name) = setting_name(item) else { return Ok(()) };
    let mut missing = SETTINGS.iter().filter(|setting| !settings.iter().any(|item| is_named(item, setting)));
    match missing.find(|setting| strsim::osa_distance(setting, &name.to_string()) == 1) {
        Some(setting) => Err(Error::new(name.span(), format!("write `{setting}`, or move `{name}` to another block"))),
        None => Ok(()),
    }
}

fn is_named(item: &ImplItem, name: &str) -> bool {
    setting_name(item).is_some_and(|it| it == name)
}

/// Returns the name of an item that could be a setting. A method may have any name.
fn setting_name(item: &ImplItem) -> Option<&Ident> {
    match item {
        ImplItem::Const(item) => Some(&item.ident),
        ImplItem::Type(item) => Some(&item.ident),
        ImplItem::Fn(item) if item.sig.receiver().is_none() => Some(&item.sig.ident),
        _ => None,
    }
}

/// Returns the name of a type without its modules.
fn last_name(ty: &Type) -> Option<&Ident> {
    match ty {
        Type::Path(path) => path.path.segments.last().map(|last| &last.ident),
        Type::Group(from_a_macro) => last_name(&from_a_macro.elem),
        _ => None,
    }
}

/// The items of `DurableActor` that the block may have.
const SETTINGS: [&str; 6] = ["KIND", "VERSION", "TIMEOUT", "RETRY", "State", "upgrade"];

const PLACE: &str = "`#[actor]` belongs on a block such as `impl Account { … }`";
