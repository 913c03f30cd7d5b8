//! Statements about public items: their kinds, fields, variants, signatures and trait implementations.

use quote::ToTokens;
use syn::{
    Attribute, Fields, FnArg, GenericParam, Generics, ImplItem, Item, ItemEnum, ItemImpl, ItemStruct, ItemTrait,
    PathArguments, Signature, TraitItem, Type,
};

use super::names::Names;
use super::sources::{definition, is_public};
use crate::surface::Surface;

pub(super) fn surface(names: &Names<'_>) -> Surface {
    let mut surface = Surface::default();
    for (name, features) in &names.sources.features {
        for (feature, is_default) in features {
            surface.offer(format!("{name} has the feature {feature}"));
            if *is_default {
                surface.offer(format!("{name} has the feature {feature} by default"));
            }
        }
    }
    for (definition, paths) in &names.public {
        for (path, condition) in paths {
            surface.offer(format!("{path}{condition}"));
            if *path != paths[0].0 {
                surface.offer(format!("{path} is {}", names.of(definition)));
            }
        }
    }
    for (module, contents) in &names.sources.modules {
        for item in &contents.items {
            Scope { names, module, self_type: "Self".to_owned(), surface: &mut surface }.item(item);
        }
    }
    surface
}

/// The place in which an item is written.
struct Scope<'a> {
    names: &'a Names<'a>,
    module: &'a [String],
    self_type: String,
    surface: &'a mut Surface,
}

fn has_attribute(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

impl Scope<'_> {
    fn write(&self, tokens: &dyn ToTokens) -> String {
        self.names.write(self.module, &self.self_type, tokens)
    }

    fn generics(&self, generics: &Generics) -> String {
        let clause = self.write(&generics.where_clause);
        format!("{} {}", self.write(generics), clause.trim_end_matches(',')).trim_end().to_owned()
    }

    fn condition(&self, attributes: &[Attribute]) -> String {
        self.names.sources.condition(self.module, attributes)
    }

    fn item(&mut self, item: &Item) {
        if let Item::Impl(item) = item {
            return self.implementation(item);
        }
        let Some((name, _, attributes)) = definition(item) else { return };
        let Some(paths) = self.names.public.get(&[self.module, &[name]].concat()) else { return };
        let (path, condition) = (&paths[0].0, self.condition(attributes));

        match item {
            Item::Struct(item) => self.structure(path, item),
            Item::Enum(item) => self.enumeration(path, item),
            Item::Trait(item) => self.interface(path, item),
            Item::Fn(item) => self.function(path, &item.sig, &condition),
            Item::Const(item) => self.surface.offer(format!("const {path}: {}{condition}", self.write(&item.ty))),
            Item::Static(item) => self.surface.offer(format!("static {path}: {}{condition}", self.write(&item.ty))),
            Item::Type(item) => {
                self.surface.offer(format!("type {path}{} = {}", self.generics(&item.generics), self.write(&item.ty)));
            }
            _ => {}
        }

        for derived in
            self.names.sources.derives(self.module, attributes).iter().flat_map(|list| list.split_terminator(','))
        {
            let derived = derived.rsplit(':').next().unwrap_or_default();
            self.surface.offer(format!("{path} implements {derived}"));
            if derived == "Error" {
                self.surface.offer(format!("{path} implements Display"));
            }
        }
    }

    fn structure(&mut self, path: &str, item: &ItemStruct) {
        self.surface.offer(format!("struct {path}{}", self.generics(&item.generics)));
        self.fields(path, path, &item.fields, false);
        if item.fields.iter().all(|field| is_public(&field.vis)) && !has_attribute(&item.attrs, "non_exhaustive") {
            self.surface.offer(format!("{path} can be written as a literal"));
        }
    }

    fn enumeration(&mut self, path: &str, item: &ItemEnum) {
        self.surface.offer(format!("enum {path}{}", self.generics(&item.generics)));
        if !has_attribute(&item.attrs, "non_exhaustive") {
            self.surface.offer(format!("{path} is exhaustive"));
        }
        for variant in &item.variants {
            let form = match &variant.fields {
                Fields::Named(_) => " { .. }".to_owned(),
                Fields::Unnamed(fields) => format!("({})", vec!["_"; fields.unnamed.len()].join(", ")),
                Fields::Unit => String::new(),
            };
            let name = format!("{path}::{}", variant.ident);
            self.surface.offer(format!("variant {name}{form}{}", self.condition(&variant.attrs)));
            self.fields(path, &name, &variant.fields, true);
        }
    }

    fn fields(&mut self, of_type: &str, owner: &str, fields: &Fields, are_all_public: bool) {
        for (index, field) in fields.iter().enumerate() {
            let written = self.write(&field.ty);
            if has_attribute(&field.attrs, "from") {
                self.surface.offer(format!("{of_type} implements From<{written}>"));
            }
            if are_all_public || is_public(&field.vis) {
                let name = field.ident.as_ref().map_or_else(|| index.to_string(), ToString::to_string);
                self.surface.offer(format!("field {owner}.{name}: {written}{}", self.condition(&field.attrs)));
            }
        }
    }

    /// The names of parameters are not part of the interface.
    fn function(&mut self, path: &str, signature: &Signature, condition: &str) {
        let parameter = |input: &FnArg| match input {
            FnArg::Receiver(receiver) => self.write(receiver).trim_start_matches("mut ").to_owned(),
            FnArg::Typed(input) => self.write(&input.ty),
        };
        let parameters = signature.inputs.iter().map(parameter).collect::<Vec<_>>().join(", ");
        let keyword = if signature.asyncness.is_some() { "async fn" } else { "fn" };
        let (generics, output) = (self.generics(&signature.generics), self.write(&signature.output));
        self.surface.offer(format!("{keyword} {path}{generics}({parameters}){output}{condition}"));
        if signature.constness.is_some() {
            self.surface.offer(format!("{path} is const{condition}"));
        }
    }

    fn interface(&mut self, path: &str, item: &ItemTrait) {
        self.surface.offer(format!("trait {path}{}: {}", self.generics(&item.generics), self.write(&item.supertraits)));
        for member in &item.items {
            let (name, has_default) = match member {
                TraitItem::Fn(member) => {
                    self.function(
                        &format!("{path}::{}", member.sig.ident),
                        &member.sig,
                        &self.condition(&member.attrs),
                    );
                    (&member.sig.ident, member.default.is_some())
                }
                TraitItem::Type(member) => {
                    self.surface.offer(format!("type {path}::{}: {}", member.ident, self.write(&member.bounds)));
                    (&member.ident, member.default.is_some())
                }
                TraitItem::Const(member) => {
                    self.surface.offer(format!("const {path}::{}: {}", member.ident, self.write(&member.ty)));
                    (&member.ident, member.default.is_some())
                }
                _ => continue,
            };
            if !has_default {
                self.surface.demand(format!("{path}::{name} must be implemented"), path);
            }
        }
    }

    fn is_exported(&self, path: &syn::Path) -> bool {
        self.names.public.contains_key(&self.resolve(path))
    }

    fn resolve(&self, path: &syn::Path) -> Vec<String> {
        let segments: Vec<_> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.names.sources.resolve(self.module, &segments)
    }

    /// True if a path is of an item that these crates define and do not export.
    fn is_private(&self, path: &syn::Path) -> bool {
        self.names.sources.features.contains_key(&self.resolve(path)[0]) && !self.is_exported(path)
    }

    fn implementation(&mut self, item: &ItemImpl) {
        let target = if let Type::Path(target) = &*item.self_ty { Some(&target.path) } else { None };
        let implemented = item.trait_.as_ref().map(|(path, _)| path);
        if target.into_iter().chain(implemented).any(|path| self.is_private(path)) {
            return;
        }

        self.self_type = self.write(&item.self_ty);
        // Without bounds and lifetimes, an implementation reads the same as a derived one.
        let has_bounds = item.generics.params.iter().any(|parameter| !matches!(parameter, GenericParam::Lifetime(_)));
        let bounds = if has_bounds { format!(" for all {}", self.generics(&item.generics)) } else { String::new() };
        let condition = format!("{bounds}{}", self.condition(&item.attrs));
        let mut owner = without_lifetimes(&self.self_type);

        if let Some(segment) = implemented.and_then(|path| path.segments.last()) {
            let arguments = match &segment.arguments {
                PathArguments::None => String::new(),
                arguments => without_lifetimes(&self.write(arguments)),
            };
            self.surface.offer(format!("{owner} implements {}{arguments}{condition}", segment.ident));
            owner = format!("<{owner} as {}{arguments}>", segment.ident);
        }
        for member in &item.items {
            match member {
                ImplItem::Fn(member) if is_public(&member.vis) => {
                    let condition = format!("{condition}{}", self.condition(&member.attrs));
                    self.function(&format!("{owner}::{}", member.sig.ident), &member.sig, &condition);
                }
                ImplItem::Const(member) if is_public(&member.vis) => {
                    self.surface.offer(format!("const {owner}::{}: {}", member.ident, self.write(&member.ty)));
                }
                ImplItem::Type(member) => {
                    self.surface.offer(format!("type {owner}::{} = {}", member.ident, self.write(&member.ty)));
                }
                _ => {}
            }
        }
    }
}

/// Drops a final argument list that is one lifetime other than `'static`.
fn without_lifetimes(written: &str) -> String {
    let is_lifetime = |rest: &str| rest != "static>" && !rest.contains(',') && rest.matches('>').count() == 1;
    written.rsplit_once("<'").filter(|(_, rest)| is_lifetime(rest)).map_or(written, |(name, _)| name).to_owned()
}
