//! Reads the configuration keys from the source of the types that deserialize them.

use std::collections::BTreeMap;
use std::fs;

use syn::{Attribute, Expr, Field, GenericArgument, Item, ItemEnum, Lit, Meta, PathArguments, Type};
use tollgate_test_support::repository;

/// The crates that define parts of the configuration. If two have a type of the same name, the first one wins.
const CRATES: [&str; 6] =
    ["server/config", "services/notify", "api", "domain/adaptive", "domain/alerts", "domain/auth"];

/// The keys that accept more than their field's type, because a limit is read through its written form.
const WRITTEN_TYPES: [(&str, &str); 6] = [
    ("limits[].by", "string or list of string"),
    ("limits[].except", "map of patterns, or list of such maps"),
    ("limits[].lockout", "duration or list of duration"),
    ("limits[].rate", "rate"),
    ("limits[].replaces", "string or list of string"),
    ("limits[].warn_at", "integer or list of integer"),
];

/// One key, with the keys nested in it.
pub(super) struct Key {
    /// The full path. `[]` stands for a list entry, and `<name>` for a key that the user chooses.
    pub(super) path: String,
    pub(super) type_name: String,
    pub(super) is_required: bool,
    /// The value in the doc comment's closing sentence, which starts with `Default:`.
    pub(super) default: Option<String>,
    pub(super) description: String,
    pub(super) nested: Vec<Key>,
}

impl Key {
    /// Returns all keys below this one, depth first.
    pub(super) fn descendants(&self) -> Vec<&Self> {
        self.nested.iter().flat_map(|key| std::iter::once(key).chain(key.descendants())).collect()
    }

    fn new(path: String) -> Self {
        let (type_name, description) = Default::default();
        Self { path, type_name, is_required: false, default: None, description, nested: Vec::new() }
    }
}

/// Returns the unnamed key that holds the whole configuration.
pub(super) fn root() -> Key {
    let mut root = Key::new(String::new());
    Types::read().describe_named("Document", "", &mut root);
    root
}

/// The structs and enums of [`CRATES`], by name.
struct Types(BTreeMap<String, Item>);

impl Types {
    fn read() -> Self {
        let mut types = BTreeMap::new();
        let folders = CRATES.map(|name| repository(&format!("crates/{name}/src")));
        for folder in folders.into_iter().chain([repository("crates/api/src/limit_document")]) {
            let files = fs::read_dir(folder).expect("the crate exists").map(|entry| entry.expect("an entry").path());
            for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
                for item in syn::parse_file(&fs::read_to_string(file).expect("a text file")).expect("Rust").items {
                    let (name, attributes) = match &item {
                        Item::Struct(item) => (item.ident.to_string(), &item.attrs),
                        Item::Enum(item) => (item.ident.to_string(), &item.attrs),
                        _ => continue,
                    };
                    if attributes.iter().any(|attribute| attribute.path().is_ident("serde")) {
                        types.entry(name).or_insert(item);
                    }
                }
            }
        }
        Self(types)
    }

    fn key(&self, parent: &str, field: &Field, has_defaults: bool) -> Key {
        let name = serde_option(&field.attrs, "rename").or(field.ident.as_ref().map(ToString::to_string));
        let path = format!("{parent}.{}", name.expect("a named field")).trim_start_matches('.').to_owned();
        let mut key = Key::new(path.clone());
        key.is_required = !has_defaults && serde_option(&field.attrs, "default").is_none();

        let comment = doc_comment(&field.attrs);
        assert!(!comment.is_empty(), "{path} needs a doc comment");
        let default = comment.strip_suffix("`.").and_then(|text| text.rsplit_once(" Default: `"));
        (key.description, key.default) = match default.filter(|(_, value)| !value.contains('`')) {
            Some((description, value)) => (description.to_owned(), Some(value.to_owned())),
            None => (comment, None),
        };
        key.type_name = self.describe(&field.ty, &path, &mut key);
        if let Some((_, written)) = WRITTEN_TYPES.iter().find(|(known, _)| *known == path) {
            key.type_name = (*written).to_owned();
        }
        key
    }

    /// Returns the name of a type as a user knows it, and adds its fields or variants to `key`.
    fn describe(&self, rust_type: &Type, path: &str, key: &mut Key) -> String {
        let Type::Path(rust_type) = rust_type else { panic!("{path} has an unnamed type") };
        let segment = rust_type.path.segments.last().expect("a path has a segment");
        let name = segment.ident.to_string();
        let PathArguments::AngleBracketed(generic) = &segment.arguments else {
            return self.describe_named(&name, path, key);
        };
        let Some(GenericArgument::Type(inner)) = generic.args.last() else { panic!("{path} has no inner type") };
        match name.as_str() {
            "Option" => {
                key.is_required = false;
                self.describe(inner, path, key)
            }
            "Vec" => format!("list of {}", self.describe(inner, &format!("{path}[]"), key)),
            "BTreeMap" => format!("map of {}", self.describe(inner, &format!("{path}.<name>"), key)),
            _ => panic!("{path} has the unknown container {name}"),
        }
    }

    fn describe_named(&self, name: &str, path: &str, key: &mut Key) -> String {
        let described = match (name, self.0.get(name)) {
            ("bool", _) => "boolean",
            ("u32" | "u64" | "usize", _) => "integer",
            ("f64" | "Share", _) => "number",
            ("String" | "Calendar" | "AddressRange" | "LabelSource" | "Time", _) => "string",
            ("Secret", _) => "secret",
            ("PathBuf", _) => "path",
            ("Address", _) => "address",
            ("Duration" | "Period", _) => "duration",
            ("ByteSize", _) => "size",
            ("LabelPatterns", _) => "patterns",
            ("Auth", _) => "string or map",
            ("Value", _) => "any",
            (_, Some(Item::Struct(item))) => {
                let has_defaults = serde_option(&item.attrs, "default").is_some();
                key.nested = item.fields.iter().map(|field| self.key(path, field, has_defaults)).collect();
                "section"
            }
            (_, Some(Item::Enum(item))) => {
                key.description += &variants(item);
                "string"
            }
            _ => panic!("{path} has the unknown type {name}"),
        };
        described.to_owned()
    }
}

/// Returns a line for each value of an enum.
fn variants(item: &ItemEnum) -> String {
    let separator =
        if serde_option(&item.attrs, "rename_all").is_some_and(|case| case == "snake_case") { "_" } else { "" };
    let lines = item.variants.iter().map(|variant| {
        let mut name = String::new();
        for letter in variant.ident.to_string().chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name += separator;
            }
            name.push(letter.to_ascii_lowercase());
        }
        format!("<br>`{}`: {}", serde_option(&variant.attrs, "rename").unwrap_or(name), doc_comment(&variant.attrs))
    });
    lines.collect()
}

/// Returns the value of `#[serde(name = "value")]`, or an empty string for `#[serde(name)]`.
fn serde_option(attributes: &[Attribute], name: &str) -> Option<String> {
    let parser = syn::punctuated::Punctuated::<Meta, syn::Token![,]>::parse_terminated;
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let mut options = lists.flat_map(|list| list.parse_args_with(parser).expect("serde accepted it"));
    options.find(|option| option.path().is_ident(name)).map(|option| string_value(&option))
}

fn doc_comment(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    lines.map(|line| string_value(&line.meta)).collect::<String>().trim().to_owned()
}

fn string_value(meta: &Meta) -> String {
    match meta.require_name_value().map(|pair| &pair.value) {
        Ok(Expr::Lit(syn::ExprLit { lit: Lit::Str(text), .. })) => text.value(),
        _ => String::new(),
    }
}
