//! Expands `#[task]`: adds a type with the name of the function, which handles tasks by calling the function.
//!
//! ```text
//! #[task]                                                     the same function, and
//! async fn greet(name: String) -> Result<String, TaskError>   struct greet {}  impl TaskHandler for greet { const NAME = "greet"; … }
//! ```
//!
//! The type is declared with braces. Unlike a unit struct, it then defines no value, so its name stays free for values:
//! `greet(…)` calls the function, and a variable may be called `greet`. Each parameter with `#[state]` is a field of
//! the type, which `greet::with(…)` fills.
//!
//! # Invariants
//!
//! * A function that cannot be a task is refused here. The error points at the offending token and suggests a valid
//!   one. Errors that only the compiler can find, such as an input that cannot be read from JSON, point at the user's
//!   own types.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::parse::Parser as _;
use syn::spanned::Spanned as _;
use syn::{Attribute, Error, FnArg, Ident, ItemFn, LitStr, PatType, Result, ReturnType, Safety, Signature, Type};

/// Returns the code that replaces `#[task(options)]` and `item`.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let function: ItemFn =
        syn::parse2(item).map_err(|error| Error::new(error.span(), "a task must be an `async fn`"))?;
    let task_name = name(options, &function.sig)?;
    let return_type = returned(&function.sig)?;
    let parameters = Parameters::of(&function.sig)?;
    let (input, input_pattern, arguments) = (parameters.input(), parameters.input_pattern(), &parameters.arguments);
    let (visibility, ident) = (&function.vis, &function.sig.ident);

    // The type gets the documentation and the `cfg` attributes of the function.
    let has_name = |word| move |attribute: &&Attribute| attribute.path().is_ident(word);
    let (docs, cfg_attributes) =
        (function.attrs.iter().filter(has_name("doc")), function.attrs.iter().filter(has_name("cfg")));
    let cfg_attributes: Vec<&Attribute> = cfg_attributes.collect();

    // The code has the span of the return type, so that errors about this type are reported there.
    let output = quote_spanned! { return_type.span() => <#return_type as ::tenure::Returned>::Output };
    let convert_result = quote_spanned! { return_type.span() => ::tenure::Returned::returned };
    // The code has the span of the name, so that a future that is not `Send` is reported there.
    let run_signature = quote_spanned! { ident.span() =>
        async fn run(&self, cx: &::tenure::TaskCx, input: Self::Input) -> ::core::result::Result<Self::Output, ::tenure::TaskError>
    };

    // The `#[state]` parameters become the fields of the type.
    let (fields, types): (Vec<_>, Vec<_>) = parameters.states.iter().cloned().unzip();
    // Without `Default`, a task that is registered without its state does not compile.
    let derives = fields.is_empty().then(|| quote! { #[derive(Clone, Copy, Debug, Default)] });
    let constructor = (!fields.is_empty()).then(|| {
        quote! {
            #(#cfg_attributes)*
            impl #ident {
                /// Returns the handler with its state, for `register`.
                #visibility fn with(#(#fields: #types),*) -> Self {
                    Self { #(#fields),* }
                }
            }
        }
    });

    let cleaned_function = without_state_attributes(function.clone());
    Ok(quote! {
        #cleaned_function

        #(#docs)*
        #(#cfg_attributes)*
        #[allow(non_camel_case_types, reason = "its name is the function's")]
        #derives
        #visibility struct #ident { #(#fields: #types),* }

        #constructor

        #(#cfg_attributes)*
        #[allow(deprecated, reason = "whoever uses the function is told")]
        impl ::tenure::TaskHandler for #ident {
            const NAME: &'static str = #task_name;
            type Input = #input;
            type Output = #output;

            #run_signature {
                let _ = cx;
                let #input_pattern = input;
                #convert_result(#ident(#(#arguments),*).await)
            }
        }
    })
}

/// Returns the name of the task type: the one in the options, or else the name of the function.
fn name(options: TokenStream, signature: &Signature) -> Result<LitStr> {
    let ident = &signature.ident;
    let mut name = None;
    let parser = syn::meta::parser(|option| {
        if option.path.is_ident("name") {
            let given: LitStr = option.value()?.parse()?;
            if given.value().is_empty() {
                return Err(Error::new(given.span(), "the name must not be empty"));
            }
            name = Some(given);
            return Ok(());
        }
        let word = option.path.get_ident().map(ToString::to_string).unwrap_or_default();
        Err(option.error(match word.as_str() {
            "retries" | "backoff" | "backoff_max" | "jitter" | "priority" | "key" | "keep" | "needs"
            | "at_most_once" | "attempt_timeout" => {
                format!("set this when you submit the task: `client.submit::<{ident}>(…).{word}(…)`")
            }
            "timeout" => {
                format!("set this when you submit the task: `client.submit::<{ident}>(…).attempt_timeout(…)`")
            }
            _ => "the only option is `name`, the name of the task type: `#[task(name = \"…\")]`".to_owned(),
        }))
    });
    parser.parse2(options)?;
    // `r#match` is a good name for a function, but not for a task type.
    let own = || LitStr::new(ident.to_string().trim_start_matches("r#"), ident.span());
    Ok(name.unwrap_or_else(own))
}

/// Returns the return type of the function, or an error if the function cannot be a task.
fn returned(signature: &Signature) -> Result<&Type> {
    if signature.asyncness.is_none() {
        return Err(Error::new(signature.fn_token.span(), "a task must be an `async fn`"));
    }
    if !signature.generics.params.is_empty() {
        let why = "a task function cannot be generic: implement `TaskHandler` for a generic type instead";
        return Err(Error::new(signature.generics.span(), why));
    }
    if signature.constness.is_some() || signature.abi.is_some() || matches!(signature.safety, Safety::Unsafe(_)) {
        return Err(Error::new(signature.span(), "a task function cannot be `const`, `unsafe` or `extern`"));
    }
    match &signature.output {
        ReturnType::Type(_, returned) => Ok(&**returned),
        ReturnType::Default => {
            Err(Error::new(signature.span(), "a task must return a `Result`, such as `Result<(), TaskError>`"))
        }
    }
}

/// The parameters of the function.
#[derive(Default)]
struct Parameters<'a> {
    inputs: Vec<&'a Type>,
    /// The fields of the handler.
    states: Vec<(Ident, &'a Type)>,
    /// The arguments of the call.
    arguments: Vec<TokenStream>,
}

impl<'a> Parameters<'a> {
    fn of(signature: &'a Signature) -> Result<Self> {
        let mut parameters = Self::default();
        for (place, parameter) in signature.inputs.iter().enumerate() {
            let FnArg::Typed(PatType { attrs, ty, .. }) = parameter else {
                let why = "a task function cannot take `self`: implement `TaskHandler` for the type instead";
                return Err(Error::new(parameter.span(), why));
            };
            match &**ty {
                state if attrs.iter().any(is_state) => parameters.add_state(state)?,
                Type::Reference(context) if is_context(&context.elem) && context.mutability.is_none() => {
                    if place > 0 {
                        return Err(Error::new(parameter.span(), "the context must come first"));
                    }
                    parameters.arguments.push(quote! { cx });
                }
                Type::Reference(context) if is_context(&context.elem) => {
                    return Err(Error::new(ty.span(), "the context must be `&TaskCx`, not `&mut TaskCx`"));
                }
                Type::Reference(_) => {
                    let why = "an input is read from JSON and must be an owned type: use `String` instead of `&str`; \
                               mark shared state, such as a pool, with `#[state]`";
                    return Err(Error::new(ty.span(), why));
                }
                context if is_context(context) => return Err(Error::new(ty.span(), "the context must be `&TaskCx`")),
                input => parameters.add_input(input),
            }
        }
        Ok(parameters)
    }

    fn add_input(&mut self, input: &'a Type) {
        let name = input_name(self.inputs.len());
        self.arguments.push(quote! { #name });
        self.inputs.push(input);
    }

    fn add_state(&mut self, state: &'a Type) -> Result<()> {
        let shared = match state {
            Type::Reference(reference) if reference.mutability.is_none() => &*reference.elem,
            _ => return Err(Error::new(state.span(), "all attempts share the state: write `#[state] pool: &Pool`")),
        };
        let field = format_ident!("state_{}", self.states.len());
        self.arguments.push(quote! { &self.#field });
        self.states.push((field, shared));
        Ok(())
    }

    /// Returns the type of the input. One parameter is the input itself; several are a tuple.
    fn input(&self) -> TokenStream {
        match self.inputs.as_slice() {
            [one] => quote! { #one },
            many => quote! { (#(#many,)*) },
        }
    }

    /// Returns a pattern that destructures the input.
    fn input_pattern(&self) -> TokenStream {
        let names: Vec<Ident> = (0..self.inputs.len()).map(input_name).collect();
        if let [one] = names.as_slice() {
            quote! { #one }
        } else {
            quote! { (#(#names,)*) }
        }
    }
}

fn input_name(number: usize) -> Ident {
    format_ident!("input_{number}")
}

fn without_state_attributes(mut function: ItemFn) -> ItemFn {
    for parameter in &mut function.sig.inputs {
        if let FnArg::Typed(parameter) = parameter {
            parameter.attrs.retain(|attribute| !is_state(attribute));
        }
    }
    function
}

fn is_state(attribute: &Attribute) -> bool {
    attribute.path().is_ident("state")
}

fn is_context(ty: &Type) -> bool {
    matches!(ty, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == "TaskCx"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(options: &str, item: &str) -> std::result::Result<String, String> {
        let tokens = |text: &str| text.parse::<TokenStream>().expect("a test has tokens");
        let expanded = expand(tokens(options), tokens(item)).map_err(|error| error.to_string())?;
        syn::parse2::<syn::File>(expanded.clone()).expect("what comes out is Rust");
        Ok(expanded.to_string().replace(' ', ""))
    }

    #[test]
    fn a_function_gets_a_handler_of_its_name() {
        let greet = "/// Greets.\n pub async fn greet(cx: &TaskCx, name: String) -> Result<String, TaskError> { body(cx, name) }";
        let text = expanded("", greet).unwrap();
        for part in [
            "pubasyncfngreet(cx:&TaskCx,name:String)",
            "pubstructgreet{}",
            "impl::tenure::TaskHandlerforgreet",
            "NAME:&'staticstr=\"greet\"",
            "typeInput=String;",
            "letinput_0=input;",
            "greet(cx,input_0).await",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert_eq!(text.matches("Greets.").count(), 2, "{text}");
    }

    #[test]
    fn several_inputs_are_a_tuple_and_none_is_nothing() {
        let add = expanded("", "async fn add(a: i64, b: i64) -> Result<i64, TaskError> { Ok(a + b) }").unwrap();
        assert!(add.contains("typeInput=(i64,i64,);") && add.contains("add(input_0,input_1).await"), "{add}");
        let tick = expanded("", "async fn tick() -> Result<(), TaskError> { Ok(()) }").unwrap();
        assert!(tick.contains("typeInput=();") && tick.contains("tick().await"), "{tick}");
    }

    #[test]
    fn state_is_a_field_and_no_input() {
        let text = expanded("", "async fn ship(#[state] a: &Pool, order: u64, #[state] b: &Mail) -> R {}").unwrap();
        for part in ["fnwith(state_0:Pool,state_1:Mail)", "typeInput=u64;", "(&self.state_0,input_0,&self.state_1)"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("#[state]") && !text.contains("Default"), "{text}");
    }

    #[test]
    fn a_kind_may_have_another_name_than_its_function() {
        let text = expanded("name = \"photos.resize\"", "async fn resize() -> R { body() }").unwrap();
        assert!(text.contains("NAME:&'staticstr=\"photos.resize\""), "{text}");
        let raw = expanded("", "async fn r#match() -> R { body() }").unwrap();
        assert!(raw.contains("NAME:&'staticstr=\"match\""), "{raw}");
    }

    #[test]
    fn conditions_hold_for_all_of_it_and_other_attributes_for_the_function() {
        let text = expanded("", "#[cfg(unix)] #[instrument] async fn tick() -> R { body() }").unwrap();
        assert_eq!((text.matches("#[cfg(unix)]").count(), text.matches("#[instrument]").count()), (3, 1), "{text}");
        assert!(text.starts_with("#[cfg(unix)]#[instrument]asyncfntick"), "{text}");
    }

    #[test]
    fn what_is_no_task_is_told_what_would_be_one() {
        for (options, item, told) in [
            ("", "struct Greet;", "a task must be an `async fn`"),
            ("", "fn greet() -> R { body() }", "a task must be an `async fn`"),
            ("", "async fn greet<T>(t: T) -> R { body() }", "implement `TaskHandler` for a generic type"),
            ("", "async unsafe fn greet() -> R { body() }", "cannot be `const`, `unsafe` or `extern`"),
            ("", "async fn greet() {}", "must return a `Result`, such as `Result<(), TaskError>`"),
            ("", "async fn greet(&self) -> R { body() }", "cannot take `self`"),
            ("", "async fn greet(name: &str) -> R { body() }", "`String` instead of `&str`"),
            ("", "async fn greet(name: String, cx: &TaskCx) -> R { body() }", "the context must come first"),
            ("", "async fn greet(cx: tenure::TaskCx) -> R { body() }", "the context must be `&TaskCx`"),
            ("", "async fn greet(cx: &mut TaskCx) -> R { body() }", "not `&mut TaskCx`"),
            ("", "async fn greet(pool: &Pool) -> R { body() }", "with `#[state]`"),
            ("", "async fn greet(#[state] pool: Pool) -> R { body() }", "all attempts share the state"),
            ("", "async fn greet(#[state] pool: &mut Pool) -> R { body() }", "all attempts share the state"),
            ("retries = 5", "async fn greet() -> R { body() }", "client.submit::<greet>(…).retries(…)"),
            ("timeout = \"1s\"", "async fn greet() -> R { body() }", "client.submit::<greet>(…).attempt_timeout(…)"),
            ("nmae = \"x\"", "async fn greet() -> R { body() }", "the only option is `name`"),
            ("name = \"\"", "async fn greet() -> R { body() }", "the name must not be empty"),
            ("name = 7", "async fn greet() -> R { body() }", "expected string literal"),
        ] {
            let refusal = expanded(options, item).expect_err(item);
            assert!(refusal.contains(told), "{item}: {refusal}");
        }
    }
}
