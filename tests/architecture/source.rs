//! The files of a crate, found by following its `mod` declarations.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use syn::{Attribute, Item, Meta};

/// A file with its product code.
pub(crate) struct Module {
    /// Path within the crate; empty for the root.
    pub(crate) path: Vec<String>,
    /// The items that are not tests.
    pub(crate) items: Vec<Item>,
}

/// Reads the root and all modules that it declares, tests left out.
pub(crate) fn read_modules(root: &Path) -> Result<Vec<Module>> {
    let mut modules = Vec::new();
    let mut unread = vec![(root.to_owned(), Vec::new())];
    while let Some((path, module)) = unread.pop() {
        let module = Module::read(&path, module)?;
        let folder = module_folder(&path, module.path.is_empty());
        declared(&module.items, &folder, &module.path, &mut unread)?;
        modules.push(module);
    }
    modules.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(modules)
}

/// The folder in which the files of a module's children lie.
fn module_folder(file: &Path, is_root: bool) -> PathBuf {
    let folder = file.parent().unwrap_or(Path::new("")).to_owned();
    let stem = file.file_stem().unwrap_or_default();
    if is_root || stem == "mod" { folder } else { folder.join(stem) }
}

/// Adds the files of the modules that these items declare.
fn declared(items: &[Item], folder: &Path, path: &[String], found: &mut Vec<(PathBuf, Vec<String>)>) -> Result<()> {
    for item in items {
        let Item::Mod(child) = item else { continue };
        let name = child.ident.to_string();
        let child_path = joined(path, &name);

        // A module with its items in place has no file, but its children may.
        if let Some((_, items)) = &child.content {
            declared(items, &folder.join(&name), &child_path, found)?;
            continue;
        }

        let files = [folder.join(format!("{name}.rs")), folder.join(&name).join("mod.rs")];
        match files.into_iter().find(|file| file.exists()) {
            Some(file) => found.push((file, child_path)),
            None => bail!("module {} has no file in {}", child_path.join("::"), folder.display()),
        }
    }

    Ok(())
}

/// The path of a child of the module at `path`.
pub(crate) fn joined(path: &[String], name: &str) -> Vec<String> {
    path.iter().cloned().chain([name.to_owned()]).collect()
}

impl Module {
    fn read(path: &Path, module: Vec<String>) -> Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::parse(module, &text).with_context(|| format!("cannot parse {}", path.display()))
    }

    fn parse(path: Vec<String>, text: &str) -> Result<Self> {
        Ok(Self { path, items: without_tests(syn::parse_file(text)?.items) })
    }

    /// The module of this text at a path such as `a::b`; the empty path is the root.
    pub(crate) fn of_text(path: &str, text: &str) -> Self {
        let segments = path.split("::").filter(|segment| !segment.is_empty()).map(str::to_owned).collect();
        Self::parse(segments, text).expect("it is Rust")
    }
}

/// Removes the items that are compiled for tests only.
fn without_tests(mut items: Vec<Item>) -> Vec<Item> {
    items.retain(|item| !attributes(item).iter().any(is_of_tests));
    for item in &mut items {
        if let Item::Mod(module) = item
            && let Some((_, items)) = &mut module.content
        {
            *items = without_tests(std::mem::take(items));
        }
    }
    items
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// Returns whether an attribute is `#[test]` or a `#[cfg]` of which `test` is a condition.
fn is_of_tests(attribute: &Attribute) -> bool {
    if attribute.path().is_ident("test") {
        return true;
    }
    let Meta::List(list) = &attribute.meta else { return false };
    let is_cfg = attribute.path().is_ident("cfg");
    is_cfg && matches!(list.tokens.to_string().as_str(), "test" | "all (test)" | "any (test)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_not_product_code() {
        let text = r#"//! A module.

/// A function.
/* A block
comment. */
fn product() {
    // A comment.
    call("// no comment"); // A comment after code.
}

#[test]
fn test() {}

#[cfg(test)]
mod tests {
    // A comment of tests.
    fn helper() {}
}
"#;
        let module = Module::of_text("", text);
        assert_eq!(module.items.len(), 1);
    }

    #[test]
    fn modules_are_found_by_their_declarations() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = [
            ("lib.rs", "mod plain; mod folder; mod inline { mod inner; } #[cfg(test)] mod missing;"),
            ("plain.rs", "mod child;"),
            ("plain/child.rs", ""),
            ("folder/mod.rs", "mod child;"),
            ("folder/child.rs", ""),
            ("inline/inner.rs", ""),
            ("undeclared.rs", "this is not Rust"),
        ];
        for (file, text) in files {
            let path = folder.path().join(file);
            fs::create_dir_all(path.parent().expect("it has a folder")).expect("made");
            fs::write(path, text).expect("written");
        }

        let modules = read_modules(&folder.path().join("lib.rs")).expect("they are read");
        let mut paths: Vec<String> = modules.iter().map(|module| module.path.join("::")).collect();
        paths.sort();
        assert_eq!(paths, ["", "folder", "folder::child", "inline::inner", "plain", "plain::child"]);
    }

    #[test]
    fn errors_name_the_file_or_the_module() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path().join("lib.rs");
        let cases = [("mod missing;", "module missing has no file"), ("fn (", "cannot parse")];
        for (text, expected) in cases {
            fs::write(&root, text).expect("written");
            let error = read_modules(&root).err().expect("it fails").to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        let error = read_modules(&folder.path().join("none.rs")).err().expect("it fails").to_string();
        assert!(error.contains("cannot read") && error.contains("none.rs"), "{error}");
    }
}
