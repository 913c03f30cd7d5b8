//! The modules of library crates, parsed with syn, and the resolution of names in them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quote::ToTokens;
use syn::{Attribute, Item, UseTree, Visibility};

use super::macros;

/// Longest chain of imports that is followed. Only `use name::name;` reaches it.
const MAX_IMPORTS: usize = 16;

/// An absolute path, such as `["tollgate_client", "error", "Error"]`.
pub(super) type ItemPath = Vec<String>;

/// Crates, by the paths of their modules.
#[derive(Default)]
pub(super) struct Sources {
    pub(super) modules: BTreeMap<ItemPath, Module>,
    /// The features of each crate, each with whether it is on by default.
    pub(super) features: BTreeMap<String, BTreeMap<String, bool>>,
}

#[derive(Default)]
pub(super) struct Module {
    /// Its items, without those for tests.
    pub(super) items: Vec<Item>,
    /// What each name in its scope stands for.
    pub(super) names: BTreeMap<String, Binding>,
}

pub(super) struct Binding {
    pub(super) is_public: bool,
    /// The path as it is written in a `use`; `None` if the module defines the name.
    imported: Option<Vec<String>>,
    /// The features that the name needs and that are off by default.
    pub(super) condition: String,
}

/// The name of an item that defines one, its visibility and its attributes.
pub(super) fn definition(item: &Item) -> Option<(String, &Visibility, &[Attribute])> {
    let (name, visibility, attributes) = match item {
        Item::Const(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Enum(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Fn(item) => (&item.sig.ident, &item.vis, &item.attrs),
        Item::Mod(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Static(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Struct(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Trait(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Type(item) => (&item.ident, &item.vis, &item.attrs),
        _ => return None,
    };
    Some((name.to_string(), visibility, attributes))
}

pub(super) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// The arguments of each attribute of this name, without spaces.
pub(super) fn arguments(attributes: &[Attribute], name: &str) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident(name));
    let lists = lists.filter_map(|attribute| attribute.meta.require_list().ok());
    lists.map(|list| list.tokens.to_string().replace(' ', "")).collect()
}

fn is_for_tests(item: &Item) -> bool {
    let attributes = match item {
        Item::Impl(item) => &item.attrs[..],
        Item::Use(item) => &item.attrs[..],
        other => definition(other).map_or(&[][..], |(_, _, attributes)| attributes),
    };
    arguments(attributes, "cfg").iter().any(|condition| condition == "test" || condition == "doctest")
}

impl Sources {
    /// Reads those of `crates` that exist in `folder`. `edit` gets the path and the text of each file.
    pub(super) fn read(folder: &Path, crates: &[&str], edit: &dyn Fn(&Path, String) -> String) -> Self {
        let read = |file: &Path| {
            edit(file, fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display())))
        };
        let mut sources = Self::default();
        for name in crates.iter().filter(|name| folder.join(name).join("Cargo.toml").exists()) {
            let (root, name) = (folder.join(name), format!("tollgate_{name}"));
            sources.features.insert(name.clone(), features(&read(&root.join("Cargo.toml"))));
            sources.add(&[name], &root.join("src"), parse(&read(&root.join("src/lib.rs"))), &read);
        }
        sources
    }

    /// Adds a module and its descendants, whose files are in `folder`.
    fn add(&mut self, path: &[String], folder: &Path, items: Vec<Item>, read: &dyn Fn(&Path) -> String) {
        let mut module = Module::default();
        for mut item in items.into_iter().filter(|item| !is_for_tests(item)).map(macros::expand_item) {
            if let Some((name, visibility, attributes)) = definition(&item) {
                let condition = self.condition(path, attributes);
                module.names.entry(name).or_insert(Binding {
                    is_public: is_public(visibility),
                    imported: None,
                    condition,
                });
            }
            match &mut item {
                Item::Use(item) => {
                    let (is_public, condition) = (is_public(&item.vis), self.condition(path, &item.attrs));
                    for (name, imported) in imports(&item.tree, &[]) {
                        assert!(name != "*" || !is_public, "{path:?}: re-export items by name, not with `*`");
                        module.names.insert(
                            name,
                            Binding { is_public, imported: Some(imported), condition: condition.clone() },
                        );
                    }
                }
                Item::Mod(item) => {
                    let folder = folder.join(item.ident.to_string());
                    let file =
                        Some(folder.join("mod.rs")).filter(|file| file.exists()).unwrap_or(folder.with_extension("rs"));
                    let items = item.content.take().map_or_else(|| parse(&read(&file)), |(_, items)| items);
                    self.add(&[path, &[item.ident.to_string()]].concat(), &folder, items, read);
                }
                _ => {}
            }
            module.items.push(item);
        }
        self.modules.insert(path.to_vec(), module);
    }

    /// The `cfg` conditions among `attributes` that a build with the default features does not meet.
    pub(super) fn condition(&self, module: &[String], attributes: &[Attribute]) -> String {
        let holds = |(name, is_default): (&String, &bool)| {
            if *is_default { format!("feature=\"{name}\"") } else { format!("not(feature=\"{name}\")") }
        };
        let by_default: Vec<_> = self.features[&module[0]].iter().map(holds).collect();
        let others = arguments(attributes, "cfg").into_iter().filter(|condition| !by_default.contains(condition));
        others.map(|condition| format!(" if {condition}")).collect()
    }

    /// The lists of traits that `attributes` derive in a build with the default features.
    pub(super) fn derives(&self, module: &[String], attributes: &[Attribute]) -> Vec<String> {
        let by_default = |conditional: String| {
            let (feature, list) = conditional.strip_prefix("feature=\"")?.split_once("\",derive(")?;
            self.features[&module[0]].get(feature)?.then(|| list.trim_end_matches(')').to_owned())
        };
        let conditional = arguments(attributes, "cfg_attr").into_iter().filter_map(by_default);
        arguments(attributes, "derive").into_iter().chain(conditional).collect()
    }

    /// The definition of a path that is written in `module`. Outside these crates, imports are not followed.
    pub(super) fn resolve(&self, module: &[String], written: &[String]) -> ItemPath {
        self.resolve_within(module, written, MAX_IMPORTS)
    }

    fn resolve_within(&self, module: &[String], written: &[String], imports_left: usize) -> ItemPath {
        let is_in_scope = self.modules[module].names.contains_key(&written[0]);
        let is_relative = is_in_scope || ["crate", "self", "super"].contains(&written[0].as_str());
        let mut path = if is_relative { module.to_vec() } else { Vec::new() };
        for segment in written {
            let imported = self.modules.get(&path).and_then(|module| module.names.get(segment)?.imported.as_ref());
            match (segment.as_str(), imported) {
                ("crate", _) => path.truncate(1),
                ("super", _) => drop(path.pop()),
                ("self", _) => {}
                (_, Some(imported)) if imports_left == 0 => path.clone_from(imported),
                (_, Some(imported)) => path = self.resolve_within(&path, imported, imports_left - 1),
                (_, None) => path.push(segment.clone()),
            }
        }
        path
    }
}

fn parse(text: &str) -> Vec<Item> {
    syn::parse_file(text).expect("the file is valid Rust").items
}

/// The names that a `use` binds, each with its path.
fn imports(tree: &UseTree, prefix: &[String]) -> Vec<(String, Vec<String>)> {
    let with = |segment: &dyn ToTokens| [prefix, &[segment.to_token_stream().to_string()]].concat();
    match tree {
        UseTree::Path(tree) => imports(&tree.tree, &with(&tree.ident)),
        UseTree::Name(tree) if tree.ident == "self" => vec![(prefix[prefix.len() - 1].clone(), prefix.to_vec())],
        UseTree::Name(tree) => vec![(tree.ident.to_string(), with(&tree.ident))],
        UseTree::Rename(tree) => vec![(tree.rename.to_string(), with(&tree.ident))],
        UseTree::Glob(_) => vec![("*".to_owned(), prefix.to_vec())],
        UseTree::Group(tree) => tree.items.iter().flat_map(|tree| imports(tree, prefix)).collect(),
    }
}

/// The keys of a manifest's `[features]`, each with whether `default` lists it.
fn features(manifest: &str) -> BTreeMap<String, bool> {
    let section = manifest.split_once("\n[features]\n").map_or("", |(_, rest)| rest);
    let section = section.split("\n[").next().unwrap_or_default();
    let default = format!("\n{section}");
    let default = default.split_once("\ndefault = ").and_then(|(_, rest)| rest.split(']').next()).unwrap_or_default();
    let names =
        section.lines().filter(|line| !line.starts_with('#')).filter_map(|line| Some(line.split_once(" = ")?.0));
    let feature = |name: &str| (name.to_owned(), default.contains(&format!("\"{name}\"")));
    names.filter(|name| *name != "default").map(feature).collect()
}
