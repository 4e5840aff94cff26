//! Generates the code that `#[actor]` adds to the `impl` block of a durable actor. The code carries the spans of the
//! user's types, so that the compiler reports errors there.
//!
//! A message holds the name of a method and its arguments. For an actor named `Cart` with the method
//! `pub fn add(&self, state: &mut Items, item: String)`, the macro generates:
//!
//! * the struct `__arguments_of_add { item: String }`, which travels in the message;
//! * an arm `"add" => …` in `DurableActor::handle`, which decodes the arguments and calls the method;
//! * `CartHandle::add(item)`, with which a client builds such a message;
//! * `CartSender::add(item)`, with which an actor or a timer does the same.
//!
//! A third type, `CartAnswers`, has a function for each method that receives the response to an earlier call. A
//! method's `reach` says who may call it, and so decides which of the three types get a function for it. Its
//! `conditions` are its `#[cfg]` attributes, which all of its code repeats.
//!
//! `ActorImpl::code` assembles the result. Each method contributes its `declarations`, an `arm` of the match, and a
//! function for the handle (`call`), the sender (`send`) or the answers type (`await_answer`). In the generated code,
//! `__tenure` is the module with the runtime support, `__A` is the sending actor, and `__X` is the awaited response.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::Ident;
use syn::ext::IdentExt as _;
use syn::spanned::Spanned as _;

use super::method::{Argument, MethodParameter, MethodVisibility, ParsedMethod};
use super::{ActorImpl, last_name};

impl ActorImpl {
    pub(super) fn code(&self) -> TokenStream {
        let Self { name, block, methods, .. } = self;
        let (actor, durable) = (&block.self_ty, self.durable());
        let [handle, sender, answers] = ["Handle", "Sender", "Answers"].map(|part| format_ident!("{name}{part}"));
        let [handle_doc, sender_doc, answers_doc] = ["for clients", "for actors and timers", "that take an answer"]
            .map(|rest| format!("The methods of `{name}` {rest}."));
        let all =
            |code: fn(&ParsedMethod) -> Option<TokenStream>| methods.iter().filter_map(code).collect::<TokenStream>();
        let (calls, sends, awaits) =
            (all(ParsedMethod::call), all(ParsedMethod::send), all(ParsedMethod::await_answer));
        let declarations = methods.iter().map(ParsedMethod::declarations);
        quote! {
            #block

            #[doc = #handle_doc]
            #[derive(Clone, Debug)]
            pub struct #handle(::tenure::actor::Address<#actor>);

            #[doc = #sender_doc]
            #[must_use = "nothing is sent until a method is called"]
            pub struct #sender<'t, __A>(::tenure::actor::expansion::Outgoing<'t, __A>);

            #[doc = #answers_doc]
            #[must_use = "no answer is delivered until a method is called"]
            pub struct #answers<'t, __X>(::tenure::actor::Pending<'t, #actor, __X>);

            #[allow(non_camel_case_types, private_interfaces, private_bounds, clippy::all, reason = "it follows the block")]
            const _: () = {
                use ::tenure::actor::expansion::{self as __tenure, Plain as _};

                #(#declarations)*
                #durable

                impl ::tenure::actor::ActorMethods for #actor {
                    type Handle = #handle;
                    type Sender<'t, __A> = #sender<'t, __A>;
                    type Answers<'t, __X> = #answers<'t, __X>;
                }

                impl #handle { #calls }
                impl<'t, __A> #sender<'t, __A> { #sends }
                impl<__X> #answers<'_, __X> { #awaits }

                impl ::core::convert::From<::tenure::actor::Address<#actor>> for #handle {
                    fn from(address: ::tenure::actor::Address<#actor>) -> Self { Self(address) }
                }
                impl<'t, __A> ::core::convert::From<__tenure::Outgoing<'t, __A>> for #sender<'t, __A> {
                    fn from(outgoing: __tenure::Outgoing<'t, __A>) -> Self { Self(outgoing) }
                }
                impl<'t, __X> ::core::convert::From<::tenure::actor::Pending<'t, #actor, __X>> for #answers<'t, __X> {
                    fn from(pending: ::tenure::actor::Pending<'t, #actor, __X>) -> Self { Self(pending) }
                }
            };
        }
    }

    /// Returns the implementation of `DurableActor`.
    fn durable(&self) -> TokenStream {
        let Self { block, settings, methods, .. } = self;
        let (actor, arms) = (&block.self_ty, methods.iter().map(ParsedMethod::arm));
        let public = methods.iter().filter(|it| matches!(it.reach, MethodVisibility::Public)).map(|method| {
            let (conditions, json_name) = (&method.conditions, method.json_name());
            quote! { #(#conditions)* #json_name }
        });
        quote! {
            impl ::tenure::actor::DurableActor for #actor {
                #(#settings)*
                type Message = __tenure::Invocation;
                type Reply = __tenure::Reply;

                async fn handle(
                    &self,
                    __turn: &mut ::tenure::actor::Turn<Self>,
                    __message: Self::Message,
                    __state: &mut Self::State,
                ) -> ::core::result::Result<Self::Reply, ::tenure::actor::ActorError> {
                    match __message.method() {
                        #(#arms)*
                        _ => ::core::result::Result::Err(__message.unknown(&[#(#public),*])),
                    }
                }
            }
        }
    }
}

impl ParsedMethod {
    /// Returns the struct of the arguments. For a method that is not declared to return a `Result`, it adds a
    /// compile-time check that the return type is not an alias of `Result`, whose error would be sent as a normal
    /// reply.
    fn declarations(&self) -> TokenStream {
        let Self { conditions, returned, .. } = self;
        let fields = self.arguments().map(|Argument { name, ty, serde }| quote! { #(#serde)* #name: #ty });
        let names: Vec<_> = self.arguments().map(|it| format!("\"{}\": …", it.name.unraw())).collect();
        let (arguments_struct, expected) = (self.arguments_struct(), format!("{{{}}}", names.join(", ")));
        let check = (!self.can_fail()).then(|| {
            // `Returned::<T>::IS_PLAIN` is false exactly if `T` is a `Result`, under whatever name.
            quote_spanned! { at(returned.span()) =>
                #(#conditions)*
                const _: () = ::core::assert!(
                    __tenure::Returned::<#returned>::IS_PLAIN,
                    "write this type as `Result<…>`, so that an error fails the turn",
                );
            }
        });
        quote! {
            #(#conditions)*
            #[derive(__tenure::serde::Serialize, __tenure::serde::Deserialize)]
            #[serde(crate = "::tenure::actor::expansion::serde", deny_unknown_fields, expecting = #expected)]
            struct #arguments_struct { #(#fields),* }

            #check
        }
    }

    /// Returns the arm of the handler that runs this method.
    fn arm(&self) -> TokenStream {
        let Self { name, conditions, .. } = self;
        let (json_name, arguments_struct, result) = (self.json_name(), self.arguments_struct(), self.result());
        let caller_check = match &self.reach {
            MethodVisibility::Public => quote! {},
            MethodVisibility::Internal => quote! { __message.require_internal(__turn)?; },
            MethodVisibility::Answer(ty) => {
                quote_spanned! { at(ty.span()) => let __answer: #ty = __message.answer(__turn)?; }
            }
        };
        let call_arguments = self.parameters.iter().map(|parameter| match parameter {
            MethodParameter::Turn(span) => quote_spanned! { at(*span) => __turn },
            MethodParameter::State(span) => quote_spanned! { at(*span) => __state },
            MethodParameter::Answer(_) => quote! { __answer },
            MethodParameter::Argument(argument) => {
                let name = &argument.name;
                quote! { __arguments.#name }
            }
        });
        let maybe_await = self.is_async.then(|| quote! { .await });
        let maybe_ok = (!self.can_fail()).then(|| quote! { ::core::result::Result::Ok });
        quote! {
            #(#conditions)*
            #json_name => {
                #caller_check
                let __arguments: #arguments_struct = __message.arguments()?;
                let __returned = Self::#name(self, #(#call_arguments),*) #maybe_await;
                #result::into_reply(#maybe_ok(__returned))
            }
        }
    }

    /// Returns the function of the handle that calls this method, if the method is public.
    fn call(&self) -> Option<TokenStream> {
        let (head, result, message) = (self.head(&quote! { &self }), self.result(), self.message());
        matches!(self.reach, MethodVisibility::Public).then(|| quote! {
            #head -> ::tenure::actor::MethodCall<#result::Value, #result::Error> { __tenure::call(&self.0, #message) }
        })
    }

    /// Returns the function of the sender that sends a message to this method, unless the method takes an answer.
    fn send(&self) -> Option<TokenStream> {
        let (head, result, message) = (self.head(&quote! { self }), self.result(), self.message());
        matches!(self.reach, MethodVisibility::Public | MethodVisibility::Internal).then(|| {
            quote! {
                #head -> ::tenure::actor::Pending<'t, __A, ::core::result::Result<#result::Value, #result::Error>> {
                    self.0.send(#message)
                }
            }
        })
    }

    /// Returns the function of the answers type that directs a response to this method, if the method takes one.
    fn await_answer(&self) -> Option<TokenStream> {
        let MethodVisibility::Answer(ty) = &self.reach else { return None };
        let (head, message) = (self.head(&quote! { self }), self.message());
        Some(quote! { #head where __X: __tenure::IsAnswer<#ty> { __tenure::await_with(self.0, #message) } })
    }

    /// Returns the beginning of a function that takes the arguments of this method.
    fn head(&self, receiver: &TokenStream) -> TokenStream {
        let Self { name, docs, conditions, .. } = self;
        let parameters = self.arguments().map(|Argument { name, ty, .. }| quote! { #name: #ty });
        quote! {
            #(#docs)*
            #(#conditions)*
            #[allow(dead_code, missing_docs, reason = "not every way to a method is used")]
            pub fn #name(#receiver, #(#parameters),*)
        }
    }

    /// Returns the expression that builds a message to this method from the arguments in scope.
    fn message(&self) -> TokenStream {
        let (json_name, arguments_struct, names) =
            (self.json_name(), self.arguments_struct(), self.arguments().map(|it| &it.name));
        let has_arguments = self.arguments().next().is_some();
        quote! { __tenure::Invocation::new(#json_name, #has_arguments.then_some(#arguments_struct { #(#names),* })) }
    }

    /// Returns `<Result<T, E> as MethodResult<…>>` for this method. That trait has the types `Value` and `Error` that a
    /// caller sees, and the function `into_reply`. It has one implementation for `anyhow::Error` and one for
    /// serializable errors, and the constant `IS_ANYHOW` selects between them.
    fn result(&self) -> TokenStream {
        let returned = &self.returned;
        let result = if self.can_fail() {
            quote! { #returned }
        } else {
            quote_spanned! { at(returned.span()) => ::core::result::Result<#returned, ::tenure::actor::ActorError> }
        };
        quote_spanned! { at(returned.span()) => <#result as __tenure::MethodResult<{ __tenure::Returned::<#result>::IS_ANYHOW }>> }
    }

    /// Returns true if the return type is written as `Result`. A macro sees only the name, not the type behind it.
    fn can_fail(&self) -> bool {
        last_name(&self.returned).is_some_and(|name| name == "Result")
    }

    /// Returns the name in JSON.
    fn json_name(&self) -> String {
        self.name.unraw().to_string()
    }

    /// Returns the name of the struct of the arguments.
    fn arguments_struct(&self) -> Ident {
        format_ident!("__arguments_of_{}", self.name)
    }
}

/// Returns a span at the user's code in which the names of this macro still resolve.
fn at(span: Span) -> Span {
    Span::call_site().located_at(span)
}
