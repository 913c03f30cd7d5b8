//! The public paths of items, and types written with those paths.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;

use super::sources::{ItemPath, Sources};

/// The names by which users reach the items of some crates.
pub(super) struct Names<'a> {
    pub(super) sources: &'a Sources,
    /// The public paths of each definition, with the features that they need. The first one is used in types.
    pub(super) public: BTreeMap<ItemPath, Vec<(String, String)>>,
}

impl<'a> Names<'a> {
    /// Prefers the paths in `earlier`, so that an item may be renamed if its old name is re-exported.
    pub(super) fn new(sources: &'a Sources, crates: &[&str], earlier: &BTreeSet<String>) -> Self {
        let mut names = Self { sources, public: BTreeMap::new() };
        for root in crates.iter().map(|name| format!("tollgate_{name}")) {
            names.export(std::slice::from_ref(&root), &root, "");
        }
        for paths in names.public.values_mut() {
            paths.sort_by_key(|(path, _)| (!earlier.contains(path), path.len()));
        }
        names
    }

    fn export(&mut self, module: &[String], public_path: &str, condition: &str) {
        let sources = self.sources;
        for (name, binding) in sources.modules[module].names.iter().filter(|(_, binding)| binding.is_public) {
            let definition = sources.resolve(module, std::slice::from_ref(name));
            let (path, condition) = (format!("{public_path}::{name}"), format!("{condition}{}", binding.condition));
            if sources.modules.contains_key(&definition) {
                self.export(&definition, &path, &condition);
            }
            self.public.entry(definition).or_default().push((path, condition));
        }
    }

    /// The paths that are used in types.
    pub(super) fn preferred(&self) -> BTreeSet<String> {
        self.public.values().map(|paths| paths[0].0.clone()).collect()
    }

    /// The name of a definition. It does not depend on private modules, or on the names of internal crates.
    pub(super) fn of(&self, definition: &[String]) -> String {
        match (self.public.get(definition), definition) {
            (Some(paths), _) => paths[0].0.clone(),
            (None, [root, .., name]) if root.starts_with("tollgate_") => name.clone(),
            (None, _) => definition.join("::"),
        }
    }

    /// Writes tokens from `module` with resolved paths, and with `self_type` for `Self`.
    pub(super) fn write(&self, module: &[String], self_type: &str, tokens: &dyn ToTokens) -> String {
        let words = self.words(module, self_type, tokens.to_token_stream());
        let is_word = |character: Option<char>| character.is_some_and(|c| c.is_alphanumeric() || "_,".contains(c));
        let mut text = String::new();
        for word in words {
            // A trailing comma depends on the formatting.
            if [">", ")"].contains(&word.as_str()) && text.ends_with(',') {
                text.pop();
            }
            if word != "," && is_word(text.chars().last()) && is_word(word.chars().next()) {
                text.push(' ');
            }
            text.push_str(&word);
        }
        text
    }

    fn words(&self, module: &[String], self_type: &str, tokens: TokenStream) -> Vec<String> {
        let tokens: Vec<_> = tokens.into_iter().collect();
        let is_colon = |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ':');
        let (mut rest, mut words) = (&tokens[..], Vec::<String>::new());
        while let [token, after @ ..] = rest {
            rest = after;
            match token {
                TokenTree::Ident(first) if words.last().is_none_or(|word| word != "'") => {
                    let mut path = vec![first.to_string()];
                    while let [one, two, TokenTree::Ident(segment), after @ ..] = rest
                        && is_colon(one)
                        && is_colon(two)
                    {
                        path.push(segment.to_string());
                        rest = after;
                    }
                    words.push(match &path[..] {
                        [name] if name == "Self" => self_type.to_owned(),
                        [name] if name == "self" => name.clone(),
                        path => self.of(&self.sources.resolve(module, path)),
                    });
                }
                TokenTree::Group(group) => {
                    let [open, close] = if group.delimiter() == Delimiter::Bracket { ["[", "]"] } else { ["(", ")"] };
                    words.push(open.to_owned());
                    words.extend(self.words(module, self_type, group.stream()));
                    words.push(close.to_owned());
                }
                other => words.push(other.to_string()),
            }
        }
        words
    }
}
