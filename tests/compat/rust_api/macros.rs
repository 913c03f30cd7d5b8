//! The public items that the crates' own macros define. Syn does not expand macros.

use proc_macro2::{TokenStream, TokenTree};
use quote::quote;
use syn::{ImplItem, Item, Macro, Signature, parse_quote};

fn is_named(invocation: &Macro, name: &str) -> bool {
    invocation.path.segments.last().is_some_and(|segment| segment.ident == name)
}

/// Replaces `planted!` with its enum, and `calls!` in an `impl` with its methods.
pub(super) fn expand_item(item: Item) -> Item {
    match item {
        Item::Macro(item) if is_named(&item.mac, "planted") => {
            let variants = item.mac.tokens;
            parse_quote!(pub enum Planted { #variants })
        }
        Item::Impl(mut item) => {
            let expand = |member| match member {
                ImplItem::Macro(member) if is_named(&member.mac, "calls") => blocking_calls(member.mac.tokens),
                other => vec![other],
            };
            item.items = item.items.into_iter().flat_map(expand).collect();
            Item::Impl(item)
        }
        other => other,
    }
}

/// The methods for a list of `name(arguments) -> Response;`.
fn blocking_calls(tokens: TokenStream) -> Vec<ImplItem> {
    let tokens: Vec<_> = tokens.into_iter().collect();
    let calls = tokens.split(|token| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ';'));
    let method = |call: &[TokenTree]| {
        let Signature { ident, inputs, output, .. } = parse_quote!(fn #(#call)*);
        let response = quote!(#output).into_iter().skip("->".len());
        parse_quote!(pub fn #ident(&self, #inputs) -> Result<#(#response)*, Error> {})
    };
    calls.filter(|call| !call.is_empty()).map(method).collect()
}
