//! Turns the types, bounds and generics of rustdoc's JSON back into Rust. `None` means that another crate cannot write
//! the type, because a part of it is not exported.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
};

use serde_json::Value;

use super::exports::{Crate, list, text, variant};

/// The short names that a generated file uses, each with its path.
pub(super) type Imports = RefCell<BTreeMap<String, String>>;

/// The context in which a type is written.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) krate: &'a Crate<'a>,
    pub(super) definitions: &'a HashMap<String, String>,
    pub(super) imports: &'a Imports,
    /// Replaces `Self`.
    pub(super) this: &'a str,
    /// Replaces elided lifetimes.
    pub(super) elided: Option<&'a str>,
}

/// Generic parameters and their bounds.
#[derive(Clone, Default)]
pub(super) struct Generics {
    pub(super) lifetimes: Vec<String>,
    /// The names of type and const parameters.
    pub(super) names: Vec<String>,
    /// Their declarations.
    pub(super) parameters: Vec<String>,
    pub(super) predicates: Vec<String>,
}

/// Renders each element of a JSON array, and joins the results.
pub(super) fn join(values: &Value, separator: &str, render: impl Fn(&Value) -> Option<String>) -> Option<String> {
    Some(list(values).map(render).collect::<Option<Vec<_>>>()?.join(separator))
}

/// `text` between two delimiters, or nothing if it is empty.
pub(super) fn enclose(before: &str, text: &str, after: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{before}{text}{after}") }
}

/// Whether `#[async_trait]` added the lifetime.
fn is_generated(lifetime: &Value) -> bool {
    lifetime == "'async_trait" || text(lifetime).strip_prefix("'life").is_some_and(|rest| rest.parse::<u8>().is_ok())
}

impl Generics {
    pub(super) fn and(&self, other: &Self) -> Self {
        Self {
            lifetimes: [&self.lifetimes[..], &other.lifetimes].concat(),
            names: [&self.names[..], &other.names].concat(),
            parameters: [&self.parameters[..], &other.parameters].concat(),
            predicates: [&self.predicates[..], &other.predicates].concat(),
        }
    }

    /// `<'a, T: Clone>`
    pub(super) fn declaration(&self) -> String {
        enclose("<", &[&self.lifetimes[..], &self.parameters].concat().join(", "), ">")
    }

    /// `<'a, T>`
    pub(super) fn arguments(&self) -> String {
        enclose("<", &[&self.lifetimes[..], &self.names].concat().join(", "), ">")
    }

    pub(super) fn where_clause(&self) -> String {
        enclose(" where ", &self.predicates.join(", "), "")
    }
}

impl Scope<'_> {
    /// The last segment of the path, unless another item has taken that name.
    pub(super) fn import(&self, path: &str) -> String {
        let name = path.rsplit("::").next().unwrap_or(path);
        let mut imports = self.imports.borrow_mut();
        if imports.entry(name.to_owned()).or_insert_with(|| path.to_owned()) == path { name } else { path }.to_owned()
    }

    pub(super) fn path(&self, path: &Value) -> Option<String> {
        let name = self.import(&self.krate.public_path(&path["id"], self.definitions)?);
        Some(name + &self.arguments(&path["args"])?)
    }

    pub(super) fn ty(&self, ty: &Value) -> Option<String> {
        Some(match variant(ty) {
            ("resolved_path", path) => self.path(path)?,
            ("generic", name) if name == "Self" => self.this.to_owned(),
            ("primitive", name) if name == "never" => "!".to_owned(),
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("tuple", types) if list(types).count() == 1 => format!("({},)", self.ty(&types[0])?),
            ("tuple", types) => format!("({})", join(types, ", ", |ty| self.ty(ty))?),
            ("slice", ty) => format!("[{}]", self.ty(ty)?),
            ("array", array) => format!("[{}; {}]", self.ty(&array["type"])?, text(&array["len"])),
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)?),
            ("dyn_trait", object) => {
                let traits = join(&object["traits"], " + ", |bound| self.trait_bound(bound))?;
                format!("dyn {traits}{}", enclose(" + ", self.lifetime(&object["lifetime"], ""), ""))
            }
            ("borrowed_ref", reference) => {
                let lifetime = self.lifetime(&reference["lifetime"], self.elided.unwrap_or_default());
                let mutable = if reference["is_mutable"] == true { "mut " } else { "" };
                format!("&{}{mutable}{}", enclose("", lifetime, " "), self.referent(&reference["type"])?)
            }
            ("function_pointer", function) => {
                let scope = Self { elided: None, ..*self };
                let inputs = join(&function["sig"]["inputs"], ", ", |input| scope.ty(&input[1]))?;
                let output = scope.output(&function["sig"]["output"])?;
                format!("{}fn({inputs}){output}", binder(&function["generic_params"]))
            }
            ("qualified_path", path) => {
                let (ty, name) = (self.ty(&path["self_type"])?, text(&path["name"]));
                // The source had `T::Name`, and rustdoc omits the trait's arguments.
                let is_short = text(&path["trait"]["path"]).is_empty() && ty.chars().all(char::is_alphanumeric);
                if is_short {
                    format!("{ty}::{name}")
                } else {
                    format!("<{ty} as {}>::{name}", self.path(&path["trait"])?)
                }
            }
            _ => return None,
        })
    }

    /// A type after `&`.
    pub(super) fn referent(&self, ty: &Value) -> Option<String> {
        let code = self.ty(ty)?;
        let is_sum = matches!(variant(ty).0, "dyn_trait" | "impl_trait") && code.contains('+');
        Some(if is_sum { format!("({code})") } else { code })
    }

    /// ` -> T`, or nothing.
    pub(super) fn output(&self, ty: &Value) -> Option<String> {
        if ty.is_null() { Some(String::new()) } else { Some(format!(" -> {}", self.ty(ty)?)) }
    }

    pub(super) fn bounds(&self, bounds: &Value) -> Option<String> {
        let bounds = list(bounds).filter(|bound| !is_generated(&bound["outlives"])).map(|bound| match variant(bound) {
            ("outlives", lifetime) => Some(self.lifetime(lifetime, "").to_owned()),
            ("use", captures) => {
                let name = |capture: &Value| Some(self.lifetime(variant(capture).1, "").to_owned());
                Some(format!("use<{}>", join(captures, ", ", name)?))
            }
            (_, bound) => self.trait_bound(bound),
        });
        Some(bounds.collect::<Option<Vec<_>>>()?.join(" + "))
    }

    pub(super) fn generics(&self, json: &Value) -> Option<Generics> {
        let mut generics = Generics::default();
        for parameter in list(&json["params"]).filter(|parameter| !is_generated(&parameter["name"])) {
            let name = text(&parameter["name"]);
            let bounds = match variant(&parameter["kind"]) {
                ("lifetime", lifetime) => {
                    generics.lifetimes.push(name.to_owned());
                    generics
                        .predicates
                        .extend(list(&lifetime["outlives"]).map(|other| format!("{name}: {}", text(other))));
                    continue;
                }
                (_, ty) if ty["is_synthetic"] == true => continue,
                ("type", ty) => self.bounds(&ty["bounds"])?,
                (_, constant) => self.ty(&constant["type"])?,
            };
            let keyword = if parameter["kind"]["const"].is_object() { "const " } else { "" };
            generics.parameters.push(format!("{keyword}{name}{}", enclose(": ", &bounds, "")));
            generics.names.push(name.to_owned());
        }
        for predicate in list(&json["where_predicates"]).filter_map(|predicate| predicate.get("bound_predicate")) {
            let subject = format!("{}{}: ", binder(&predicate["generic_params"]), self.ty(&predicate["type"])?);
            let bounds = self.bounds(&predicate["bounds"])?;
            generics.predicates.extend((!bounds.is_empty()).then(|| subject + &bounds));
        }
        Some(generics)
    }

    fn trait_bound(&self, bound: &Value) -> Option<String> {
        let maybe = if bound["modifier"] == "maybe" { "?" } else { "" };
        Some(format!("{}{maybe}{}", binder(&bound["generic_params"]), self.path(&bound["trait"])?))
    }

    fn lifetime<'a>(&'a self, lifetime: &'a Value, absent: &'a str) -> &'a str {
        match lifetime.as_str().filter(|_| !is_generated(lifetime)) {
            Some("'_") => self.elided.unwrap_or("'_"),
            name => name.unwrap_or(absent),
        }
    }

    fn arguments(&self, arguments: &Value) -> Option<String> {
        if let Some(call) = arguments.get("parenthesized") {
            let scope = Self { elided: None, ..*self };
            return Some(format!(
                "({}){}",
                join(&call["inputs"], ", ", |ty| scope.ty(ty))?,
                scope.output(&call["output"])?
            ));
        }
        let positional = list(&arguments["angle_bracketed"]["args"]).map(|argument| match variant(argument) {
            ("lifetime", lifetime) => Some(self.lifetime(lifetime, "'_").to_owned()),
            ("const", constant) => Some(text(&constant["expr"]).to_owned()),
            (_, ty) => self.ty(ty),
        });
        let named = list(&arguments["angle_bracketed"]["constraints"]).map(|named| match variant(&named["binding"]) {
            ("equality", term) => Some(format!("{} = {}", text(&named["name"]), self.ty(&term["type"])?)),
            (_, bounds) => Some(format!("{}: {}", text(&named["name"]), self.bounds(bounds)?)),
        });
        Some(enclose("<", &positional.chain(named).collect::<Option<Vec<_>>>()?.join(", "), ">"))
    }
}

/// `for<'a> `, or nothing.
pub(super) fn binder(parameters: &Value) -> String {
    let names: Vec<_> = list(parameters).map(|parameter| text(&parameter["name"])).collect();
    enclose("for<", &names.join(", "), "> ")
}
