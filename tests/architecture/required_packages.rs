//! Checks that the binary links and uses each package that the product is required to be built on.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;

use crate::source::{Module, read_modules};
use crate::{TOOLS, cargo, workspace};

const REQUIRED: [&str; 9] =
    ["ractor", "tokio", "openraft", "serde", "bincode", "axum", "sled", "metrics", "metrics-exporter-prometheus"];

/// A crate of ours that is part of a node.
struct ProductCrate {
    /// Its third-party dependencies, apart from those of tests and benchmarks.
    libraries: Vec<String>,
    /// The first segments of the paths in its code, apart from tests.
    path_roots: BTreeSet<String>,
}

impl ProductCrate {
    fn new(libraries: Vec<String>, modules: &[Module]) -> Self {
        let mut path_roots = BTreeSet::new();
        for item in modules.iter().flat_map(|module| &module.items) {
            collect_path_roots(item.to_token_stream(), &mut path_roots);
        }
        Self { libraries, path_roots }
    }

    /// A path alone is not enough, because a module can have a package's name.
    fn uses(&self, package: &str) -> bool {
        self.libraries.iter().any(|library| library == package) && self.path_roots.contains(&package.replace('-', "_"))
    }
}

fn collect_path_roots(code: TokenStream, roots: &mut BTreeSet<String>) {
    let tokens: Vec<_> = code.into_iter().collect();
    let is_colon = |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ':');
    let is_separator = |pair: Option<&[TokenTree; 2]>| pair.is_some_and(|pair| pair.iter().all(is_colon));
    for (at, token) in tokens.iter().enumerate() {
        let is_root = !is_separator(tokens[..at].last_chunk()) && is_separator(tokens[at + 1..].first_chunk());
        match token {
            TokenTree::Group(group) => collect_path_roots(group.stream(), roots),
            TokenTree::Ident(name) if is_root => roots.extend([name.to_string()]),
            _ => {}
        }
    }
}

/// Returns the required packages that are not `linked`, or that no crate uses.
fn unused(linked: &[&str], crates: &[ProductCrate]) -> Vec<&'static str> {
    let is_used = |package: &str| linked.contains(&package) && crates.iter().any(|product| product.uses(package));
    REQUIRED.into_iter().filter(|package| !is_used(package)).collect()
}

#[test]
fn the_binary_uses_every_required_package() {
    let tree = cargo(&["tree", "--offline", "--package=tollgate", "--edges=normal", "--prefix=none"]);
    let linked: Vec<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();

    let (root, mut packages) = workspace();
    packages.retain(|package| {
        linked.contains(&format!("tollgate-{}", package.name).as_str()) && !TOOLS.contains(&package.name.as_str())
    });
    let crates = packages.into_iter().map(|package| {
        let modules = read_modules(&root.join(&package.folder).join("src/lib.rs"));
        ProductCrate::new(package.libraries, &modules.unwrap_or_else(|error| panic!("{}: {error:#}", package.name)))
    });

    let unused = unused(&linked, &crates.collect::<Vec<_>>());
    assert!(unused.is_empty(), "these packages are required, but the binary does not use them: {unused:?}");
}

#[test]
fn planted_breaks_are_reported() {
    let others: Vec<_> = REQUIRED.into_iter().filter(|package| *package != "sled").collect();
    let imports: String = others.iter().map(|package| format!("use {}::Item;", package.replace('-', "_"))).collect();
    let call = "fn open(config: sled::Config) {}";
    let (all, others) = (&REQUIRED[..], &others[..]);
    for (case, linked, libraries, code, expected) in [
        ("used", all, all, call, &[][..]),
        ("not linked", others, all, call, &["sled"]),
        ("only another library depends on it", all, others, call, &["sled"]),
        ("only declared", all, all, "use sled as _;", &["sled"]),
        ("only in tests", all, all, "#[cfg(test)] mod tests { use sled::Db; }", &["sled"]),
        ("only in text", all, all, "/// sled::Db\nconst NAME: &str = \"sled::Db\";", &["sled"]),
        ("a module of that name", all, all, "use crate::sled::Db;", &["sled"]),
    ] {
        let libraries = libraries.iter().map(ToString::to_string).collect();
        let product = ProductCrate::new(libraries, &[Module::of_text("", &format!("{imports} {code}"))]);
        assert_eq!(unused(linked, &[product]), expected, "{case}");
    }
}
