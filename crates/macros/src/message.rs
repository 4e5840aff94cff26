//! The derive macro for the messages of sharded actors and singletons. `derived` in the SDK has the encoding.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Data, DeriveInput, Error, Result, Type, Variant};

pub(crate) fn expand(item: TokenStream) -> Result<TokenStream> {
    let DeriveInput { ident: name, generics, data, .. } = syn::parse2(item)?;
    let Data::Enum(data) = data else { return Err(Error::new_spanned(name, "a message type must be an enum")) };
    let arms: Vec<_> = data.variants.iter().map(arms_of).collect::<Result<_>>()?;
    let (writers, readers): (Vec<_>, Vec<_>) = arms.into_iter().unzip();
    let (parameters, arguments, bounds) = generics.split_for_impl();
    Ok(quote! {
        const _: () = {
            use ::tenure::actor::derived as __tenure;

            impl #parameters __tenure::Message for #name #arguments #bounds {
                fn serializable() -> bool {
                    true
                }

                fn serialize(self) -> __tenure::Converted<__tenure::SerializedMessage> {
                    match self { #(#writers)* }
                }

                fn deserialize(__message: __tenure::SerializedMessage) -> __tenure::Converted<Self> {
                    let (__variant, mut __reader) = __tenure::Reader::new(__message)?;
                    let __message = match __variant.as_str() {
                        #(#readers)*
                        _ => return ::core::result::Result::Err(__tenure::BoxedDowncastErr),
                    };
                    __reader.finish().map(|()| __message)
                }
            }
        };
    })
}

/// Returns the match arms that encode and decode a variant.
fn arms_of(variant: &Variant) -> Result<(TokenStream, TokenStream)> {
    let is_call = variant.attrs.iter().any(|attribute| attribute.path().is_ident("rpc"));
    if variant.fields.iter().filter(|field| is_port(&field.ty)).count() != usize::from(is_call) {
        let rule = "a call needs both `#[rpc]` and exactly one field of the type `RpcReplyPort`";
        return Err(Error::new_spanned(&variant.ident, rule));
    }
    let (name, tag) = (&variant.ident, variant.ident.to_string());
    let members = Vec::from_iter(variant.fields.members());
    let values = Vec::from_iter((0..members.len()).map(|index| format_ident!("__field{index}")));
    let method = |field: &syn::Field| if is_port(&field.ty) { quote!(port) } else { quote!(field) };
    let methods = Vec::from_iter(variant.fields.iter().map(method));
    Ok((
        quote!(Self::#name { #(#members: #values),* } => __tenure::Writer::default() #(.#methods(#values))* .finish(#tag),),
        quote!(#tag => Self::#name { #(#members: __reader.#methods()?),* },),
    ))
}

fn is_port(field: &Type) -> bool {
    match field {
        Type::Path(named) => named.path.segments.last().is_some_and(|last| last.ident == "RpcReplyPort"),
        // A declarative macro wraps the types that it passes on.
        Type::Group(group) => is_port(&group.elem),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_needs_its_attribute_and_one_port() {
        let error = |variant| expand(quote!(enum Room { #variant })).err().map(|error| error.to_string());
        assert_eq!(error(quote!(#[rpc] Count(u8, ractor::RpcReplyPort<u64>))), None);
        for variant in [
            quote!(Count(RpcReplyPort<u64>)),
            quote!(
                #[rpc]
                Count(u8)
            ),
            quote!(#[rpc] Count(RpcReplyPort<u64>, RpcReplyPort<u64>)),
        ] {
            assert!(error(variant).is_some_and(|why| why.starts_with("a call needs")));
        }
    }
}
