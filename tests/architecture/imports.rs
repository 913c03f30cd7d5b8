//! Finds import cycles between the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::algo::tarjan_scc;
use petgraph::graph::DiGraph;
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Item, Visibility};

use crate::source::{Module, joined};

/// Strongly connected modules, two or more, the largest first.
///
/// A path that begins with `crate`, `super`, `self` or a child module imports the module that defines what it names: re-exports are followed,
/// and are no imports themselves. The crate's root is neither an importer nor imported, because it names everything.
pub(crate) fn rings(modules: &[Module]) -> Vec<Vec<String>> {
    let names = Names::of(modules);
    let mut graph = DiGraph::<&[String], ()>::new();
    let nodes: BTreeMap<_, _> =
        modules.iter().map(|module| (module.path.as_slice(), graph.add_node(module.path.as_slice()))).collect();
    for module in modules.iter().filter(|module| !module.path.is_empty()) {
        let mut imported = BTreeSet::new();
        collect(&module.items, &module.path, &mut imported);
        let targets: BTreeSet<_> = imported.into_iter().filter_map(|path| names.definer(path)).collect();
        for target in targets.into_iter().filter(|target| *target != module.path) {
            graph.add_edge(nodes[module.path.as_slice()], nodes[target], ());
        }
    }

    let name = |path: &[String]| path.join("::");

    // Modules that import each other, directly or through others, are one strongly connected component (Tarjan, 1972).
    let components = tarjan_scc(&graph).into_iter().filter(|component| component.len() > 1);
    let mut rings: Vec<Vec<String>> =
        components.map(|component| component.into_iter().map(|node| name(graph[node])).collect()).collect();
    rings.iter_mut().for_each(|ring| ring.sort());
    rings.sort_by(|one, other| other.len().cmp(&one.len()).then_with(|| one.cmp(other)));
    rings
}

/// Definitions of the names of a crate.
struct Names<'a> {
    modules: BTreeSet<&'a [String]>,
    /// Absolute paths of names that a module has from elsewhere, by the module's path and the name.
    imported: BTreeMap<Vec<String>, Vec<String>>,
}

impl<'a> Names<'a> {
    fn of(modules: &'a [Module]) -> Self {
        let mut imported = BTreeMap::new();
        for module in modules {
            let scope = Scope::new(&module.items, &module.path);
            for item in &module.items {
                let Item::Use(import) = item else { continue };
                let mut paths = BTreeSet::new();
                scan(import.tree.to_token_stream(), &scope, &mut paths);
                for path in paths {
                    let name = path.last().cloned().unwrap_or_default();
                    imported.insert(joined(&module.path, &name), path);
                }
            }
        }

        Self { modules: modules.iter().map(|module| module.path.as_slice()).collect(), imported }
    }

    /// The module that defines what an absolute path names; `None` if that is the root.
    fn definer(&self, mut path: Vec<String>) -> Option<&'a [String]> {
        // Imports can lead in circles, through globs.
        let mut followed = BTreeSet::new();
        loop {
            let module = (0..=path.len()).rev().find_map(|length| self.modules.get(&path[..length]).copied())?;
            let name = path.get(module.len()).map(|name| joined(module, name));
            let source = name.and_then(|name| self.imported.get(&name));
            match source.filter(|_| followed.insert(path.clone())) {
                Some(source) => path = source.iter().chain(&path[module.len() + 1..]).cloned().collect(),
                None => return Some(module).filter(|module| !module.is_empty()),
            }
        }
    }
}

/// A module in which paths are looked for.
struct Scope<'a> {
    here: &'a [String],
    children: BTreeSet<String>,
}

/// Adds all absolute paths that these items of the module at `here` name, but for re-exports.
fn collect(items: &[Item], here: &[String], found: &mut BTreeSet<Vec<String>>) {
    let scope = Scope::new(items, here);
    for item in items {
        match item {
            Item::Mod(module) => {
                let inner = joined(here, &module.ident.to_string());
                module.content.iter().for_each(|(_, items)| collect(items, &inner, found));
            }
            Item::Use(import) if !matches!(import.vis, Visibility::Inherited) => {}
            item => scan(item.to_token_stream(), &scope, found),
        }
    }
}

impl<'a> Scope<'a> {
    fn new(items: &[Item], here: &'a [String]) -> Self {
        let child = |item: &Item| if let Item::Mod(module) = item { Some(module.ident.to_string()) } else { None };
        Self { here, children: items.iter().filter_map(child).collect() }
    }

    /// The absolute module that the first segment of a path means; `None` for one that begins outside the crate.
    fn start(&self, first: &str) -> Option<Vec<String>> {
        match first {
            "crate" => Some(Vec::new()),
            "self" => Some(self.here.to_vec()),
            "super" => Some(parent(self.here)),
            name => self.children.contains(name).then(|| joined(self.here, name)),
        }
    }
}

/// Looks for paths in tokens, in macros and attributes too.
fn scan(tokens: TokenStream, scope: &Scope<'_>, found: &mut BTreeSet<Vec<String>>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut at = 0;
    while at < tokens.len() {
        match &tokens[at] {
            TokenTree::Group(group) => scan(group.stream(), scope, found),
            TokenTree::Ident(first) if is_separator(&tokens, at + 1) => {
                match scope.start(&first.to_string()) {
                    Some(start) => follow(&tokens, at + 3, start, found),
                    // The rest of a path that begins elsewhere says nothing of this crate.
                    None => {
                        while is_separator(&tokens, at + 1) && matches!(tokens.get(at + 3), Some(TokenTree::Ident(_))) {
                            at += 3;
                        }
                    }
                }
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }

        at += 1;
    }
}

/// Follows a path, or a tree of them, whose next segment is at `at`.
fn follow(tokens: &[TokenTree], mut at: usize, mut path: Vec<String>, found: &mut BTreeSet<Vec<String>>) {
    loop {
        match tokens.get(at) {
            Some(TokenTree::Ident(segment)) => {
                match segment.to_string().as_str() {
                    "super" => path = parent(&path),
                    "self" => {}
                    name => path.push(name.to_owned()),
                }

                if !is_separator(tokens, at + 1) {
                    break;
                }

                at += 3;
            }
            Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                let inner: Vec<TokenTree> = group.stream().into_iter().collect();
                let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ',');
                inner.split(is_comma).for_each(|branch| follow(branch, 0, path.clone(), found));
                return;
            }
            _ => break,
        }
    }

    found.insert(path);
}

fn is_separator(tokens: &[TokenTree], at: usize) -> bool {
    let is_colon = |at| matches!(tokens.get(at), Some(TokenTree::Punct(mark)) if mark.as_char() == ':');
    is_colon(at) && is_colon(at + 1)
}

fn parent(path: &[String]) -> Vec<String> {
    path[..path.len().saturating_sub(1)].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring_of(modules: &[(&str, &str)]) -> Vec<String> {
        let modules: Vec<Module> = modules.iter().map(|(path, text)| Module::of_text(path, text)).collect();
        rings(&modules).into_iter().next().unwrap_or_default()
    }

    /// A claim, the modules with their text, and the ring among them.
    type Case<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a [&'a str]);

    #[test]
    fn modules_that_import_each_other_are_a_ring() {
        let root = ("", "mod a; mod b; pub use a::A; pub use b::B;");
        let cases: [Case<'_>; 9] = [
            ("by use", &[root, ("a", "use crate::b::B;"), ("b", "use crate::a::A;")], &["a", "b"]),
            ("one way", &[root, ("a", "use crate::b::B;"), ("b", "")], &[]),
            ("by a path in a macro", &[root, ("a", "use super::b;"), ("b", "fn f() { m!(super::a::A) }")], &["a", "b"]),
            ("by trees", &[root, ("a", "use crate::{b::{B, C}, x};"), ("b", "use super::{a::A};")], &["a", "b"]),
            ("by re-exports of the root", &[root, ("a", "use crate::B;"), ("b", "use crate::A;")], &["a", "b"]),
            ("not by tests", &[root, ("a", "use crate::b::B;"), ("b", "#[cfg(test)] mod t { use crate::a::A; }")], &[]),
            (
                "a parent that only re-exports is in none",
                &[
                    ("p", "mod a; mod b; pub use a::A; pub use b::B;"),
                    ("p::a", "use super::B;"),
                    ("p::b", "use super::A;"),
                ],
                &["p::a", "p::b"],
            ),
            (
                "a parent that uses its child, which uses it",
                &[("p", "mod a; use a::A; struct P(A);"), ("p::a", "use super::P;")],
                &["p", "p::a"],
            ),
            ("the root is in none", &[("", "mod a; use a::A; struct R(A);"), ("a", "use crate::R;")], &[]),
        ];
        for (claim, modules, expected) in cases {
            assert_eq!(ring_of(modules), expected, "{claim}");
        }
    }
}
