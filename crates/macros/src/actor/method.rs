//! Parses one method of an actor.
//!
//! `#[actor]` is applied to the `impl` block of a durable actor, and calls this for each function in it. In `pub fn
//! add(&self, state: &mut Cart, item: String)`, for example, `state` is the stored state of the actor, and `item` is an
//! argument that travels in the message. A private function without attributes of this macro is a *helper*, which
//! messages cannot reach.

use proc_macro2::Span;
use quote::ToTokens;
use syn::spanned::Spanned as _;
use syn::{
    Attribute, Error, FnArg, Ident, ImplItemFn, Pat, PatType, Result, ReturnType, Type, Visibility, parse_quote,
};

use super::last_name;

/// A function that messages can reach.
pub(super) struct ParsedMethod {
    pub(super) name: Ident,
    pub(super) reach: MethodVisibility,
    pub(super) is_async: bool,
    /// The parameters after `&self`.
    pub(super) parameters: Vec<MethodParameter>,
    pub(super) returned: Type,
    pub(super) docs: Vec<Attribute>,
    /// The `#[cfg]` attributes.
    pub(super) conditions: Vec<Attribute>,
}

/// The senders that may call a method.
pub(super) enum MethodVisibility {
    Public,
    Internal,
    /// The method is called only with the response to an earlier call, in its `#[answer]` parameter of this type.
    Answer(Box<Type>),
}

/// The role of a parameter.
pub(super) enum MethodParameter {
    /// `&mut Turn<Self>`, the context of the current turn.
    Turn(Span),
    /// Any other reference, which receives the state of the actor.
    State(Span),
    /// A parameter with `#[answer]`, which receives the response to an earlier call.
    Answer(Box<Type>),
    Argument(Box<Argument>),
}

/// A value that travels in the message.
pub(super) struct Argument {
    pub(super) name: Ident,
    pub(super) ty: Type,
    /// The `#[serde]` attributes of the parameter.
    pub(super) serde: Vec<Attribute>,
}

impl ParsedMethod {
    /// Removes the attributes of this macro from a function. Returns `None` if it is a helper.
    pub(super) fn take_from(function: &mut ImplItemFn) -> Result<Option<Self>> {
        let is_internal = !take(&mut function.attrs, "internal").is_empty();
        let is_answer = |input: &FnArg| matches!(input, FnArg::Typed(it) if it.attrs.iter().any(named("answer")));
        if matches!(function.vis, Visibility::Inherited) && !is_internal && !function.sig.inputs.iter().any(is_answer) {
            // `upgrade` converts a state of an older version, and gets here only if it wrongly takes `self`. As a
            // helper, it would never run, and old states would be read as new ones.
            if function.sig.ident == "upgrade" {
                return Err(Error::new_spanned(&function.sig.inputs, "the `upgrade` of a state takes no `self`"));
            }
            return Ok(None);
        }
        check_signature(function)?;
        let mut parameters = Vec::new();
        for input in &mut function.sig.inputs {
            if let FnArg::Typed(input) = input {
                parameters.push(MethodParameter::take_from(input, &parameters)?);
            }
        }
        let answer =
            parameters.iter().find_map(|it| if let MethodParameter::Answer(ty) = it { Some(ty.clone()) } else { None });
        let attributes_named = |word| function.attrs.iter().filter(|it| named(word)(it)).cloned().collect();
        Ok(Some(Self {
            name: function.sig.ident.clone(),
            reach: answer.map_or(
                if is_internal { MethodVisibility::Internal } else { MethodVisibility::Public },
                MethodVisibility::Answer,
            ),
            is_async: function.sig.asyncness.is_some(),
            parameters,
            returned: match &function.sig.output {
                ReturnType::Type(_, returned) => (**returned).clone(),
                ReturnType::Default => parse_quote!(()),
            },
            docs: attributes_named("doc"),
            conditions: attributes_named("cfg"),
        }))
    }

    pub(super) fn arguments(&self) -> impl Iterator<Item = &Argument> {
        self.parameters
            .iter()
            .filter_map(|it| if let MethodParameter::Argument(argument) = it { Some(&**argument) } else { None })
    }
}

impl MethodParameter {
    /// Determines the role of a parameter, and removes its `#[answer]` and `#[serde]` attributes. `earlier` has the
    /// parameters before it.
    fn take_from(input: &mut PatType, earlier: &[Self]) -> Result<Self> {
        let (is_answer, serde) = (!take(&mut input.attrs, "answer").is_empty(), take(&mut input.attrs, "serde"));
        let is = |ty: &Type, name| last_name(ty).is_some_and(|it| it == name);
        let refuse = |why| Err(Error::new_spanned(&*input, why));
        match (&*input.ty, &*input.pat) {
            _ if is_answer && earlier.iter().any(|it| matches!(it, Self::Answer(_))) => {
                refuse("a method takes only one answer")
            }
            (ty, _) if is_answer && !is(ty, "Result") => refuse("an answer can be an error: write `Result<…, Error>`"),
            _ if is_answer => Ok(Self::Answer(input.ty.clone())),
            (Type::Reference(to), _) if is(&to.elem, "Turn") => Ok(Self::Turn(input.ty.span())),
            (ty, _) if text_of(ty).ends_with("Self::State") => {
                refuse("take a reference to the state, and write out its type")
            }
            // A reference is taken for the state. `&str` or a slice is meant as an argument, but a state of type
            // `String` or `Vec` would coerce to it without an error.
            (Type::Reference(to), _) if is(&to.elem, "str") || matches!(*to.elem, Type::Slice(_)) => refuse(OWNED),
            (Type::Reference(_), _) if earlier.iter().any(|it| matches!(it, Self::State(_))) => refuse(OWNED),
            (Type::Reference(_), _) => Ok(Self::State(input.ty.span())),
            (Type::ImplTrait(_), _) => refuse(GENERIC),
            (Type::Path(ty), _) if text_of(ty).ends_with("Turn<Self>") => refuse("the turn must be `&mut Turn<Self>`"),
            (ty, Pat::Ident(pattern)) => {
                Ok(Self::Argument(Box::new(Argument { name: field_name(&pattern.ident), ty: ty.clone(), serde })))
            }
            _ => refuse("an argument needs a plain name, which it also has in JSON"),
        }
    }
}

fn check_signature(ImplItemFn { sig, .. }: &ImplItemFn) -> Result<()> {
    match sig.receiver() {
        None => {
            Err(Error::new_spanned(&sig.ident, "a method takes `&self`: move other public functions to another block"))
        }
        Some(receiver) if text_of(receiver) != "&self" => {
            let why = "all actors of a kind share `self`: take `&self`, and the state as `state: &mut …`";
            Err(Error::new_spanned(receiver, why))
        }
        Some(_) if !sig.generics.params.is_empty() => Err(Error::new_spanned(&sig.generics, GENERIC)),
        Some(_) => match &sig.output {
            ReturnType::Type(_, ty) if matches!(**ty, Type::Reference(_) | Type::ImplTrait(_)) => {
                Err(Error::new_spanned(ty, "a reply is sent as JSON, and must be an owned type with a name"))
            }
            _ => Ok(()),
        },
    }
}

/// Returns a name without the underscore that marks it as unused, so that stored messages stay readable.
fn field_name(name: &Ident) -> Ident {
    let Some(rest) = name.to_string().strip_prefix('_').map(str::to_owned) else { return name.clone() };
    syn::parse_str(&rest).or_else(|_| syn::parse_str(&format!("r#{rest}"))).unwrap_or_else(|_| name.clone())
}

fn text_of(code: &impl ToTokens) -> String {
    code.to_token_stream().to_string().replace(' ', "")
}

/// Removes and returns the attributes with this name.
fn take(attributes: &mut Vec<Attribute>, word: &'static str) -> Vec<Attribute> {
    attributes.extract_if(.., |it| named(word)(it)).collect()
}

fn named(word: &'static str) -> impl Fn(&Attribute) -> bool {
    move |attribute| attribute.path().is_ident(word)
}

const OWNED: &str = "only the state and the turn are references: an argument is an owned type, such as `String`";
const GENERIC: &str = "a method of an actor cannot be generic: name the types of its arguments";
