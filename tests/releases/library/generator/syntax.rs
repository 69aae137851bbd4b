//! Writes the types, bounds and generics of rustdoc's JSON as Rust.

use serde_json::Value;

use crate::surface::{Surface, list, tagged, text, unsupported};

/// Writes types as they must appear outside of the item that mentions them.
#[derive(Clone, Copy)]
pub struct Syntax<'a> {
    /// The items that types refer to.
    pub surface: &'a Surface,
    /// What `Self` stands for.
    pub self_type: &'a str,
    /// What a lifetime that was left out stands for.
    pub elided: &'a str,
}

/// Generic parameters and their bounds.
#[derive(Clone, Default, PartialEq)]
pub struct Generics {
    /// The names of the lifetimes.
    pub lifetimes: Vec<String>,
    /// The names of the types.
    pub types: Vec<String>,
    /// The entries of the `where` clause.
    pub predicates: Vec<String>,
}

impl Generics {
    /// Returns the parameters in angle brackets; nothing if there are none.
    pub fn parameters(&self) -> String {
        in_angle_brackets(&[&self.lifetimes[..], &self.types[..]].concat())
    }

    /// Returns the `where` clause; nothing if there are no bounds.
    pub fn clause(&self) -> String {
        if self.predicates.is_empty() {
            String::new()
        } else {
            format!(" where {}", self.predicates.join(", "))
        }
    }

    /// Returns these parameters followed by those of an inner item.
    pub fn and(&self, inner: &Generics) -> Generics {
        Generics {
            lifetimes: [&self.lifetimes[..], &inner.lifetimes[..]].concat(),
            types: [&self.types[..], &inner.types[..]].concat(),
            predicates: [&self.predicates[..], &inner.predicates[..]].concat(),
        }
    }
}

/// Returns `<a, b>`; nothing for an empty list.
pub fn in_angle_brackets(parts: &[String]) -> String {
    if parts.is_empty() {
        String::new()
    } else {
        format!("<{}>", parts.join(", "))
    }
}

/// Returns `(a, b)`, with the comma that a tuple of one element needs.
pub fn tuple(parts: &[String]) -> String {
    match parts {
        [part] => format!("({part},)"),
        parts => format!("({})", parts.join(", ")),
    }
}

impl<'a> Syntax<'a> {
    /// Creates the syntax for items outside of an `impl` block.
    pub fn new(surface: &'a Surface) -> Syntax<'a> {
        Syntax {
            surface,
            self_type: "Self",
            elided: "'_",
        }
    }

    /// Returns a type; `null`, the result of a function without one, is `()`.
    pub fn of_type(&self, value: &Value) -> String {
        if value.is_null() {
            return "()".to_owned();
        }
        match tagged(value) {
            ("generic", name) if name == "Self" => self.self_type.to_owned(),
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("resolved_path", path) => self.path(path),
            ("tuple", types) => tuple(&self.types(types)),
            ("slice", element) => format!("[{}]", self.of_type(element)),
            ("array", array) => {
                format!(
                    "[{}; {}]",
                    self.of_type(&array["type"]),
                    text(&array["len"])
                )
            }
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)),
            ("qualified_path", path) => {
                let (owner, name) = (self.of_type(&path["self_type"]), text(&path["name"]));
                format!("<{owner} as {}>::{name}", self.path(&path["trait"]))
            }
            ("dyn_trait", object) => {
                let traits = list(&object["traits"]).iter();
                let mut bounds: Vec<String> = traits.map(|t| self.trait_bound(t)).collect();
                bounds.extend(object["lifetime"].as_str().map(str::to_owned));
                format!("(dyn {})", bounds.join(" + "))
            }
            ("borrowed_ref", reference) => {
                let lifetime = match self.lifetime(&reference["lifetime"]).as_str() {
                    "'_" => String::new(),
                    lifetime => format!("{lifetime} "),
                };
                let mutable = reference["is_mutable"] == true;
                let mutable = if mutable { "mut " } else { "" };
                format!("&{lifetime}{mutable}{}", self.of_type(&reference["type"]))
            }
            _ => unsupported(value),
        }
    }

    fn types(&self, values: &Value) -> Vec<String> {
        list(values).iter().map(|t| self.of_type(t)).collect()
    }

    fn lifetime(&self, value: &Value) -> String {
        let named = value.as_str().filter(|name| *name != "'_");
        named.unwrap_or(self.elided).to_owned()
    }

    /// Returns the path of a type or trait, with its arguments.
    pub fn path(&self, path: &Value) -> String {
        let name = self.surface.path_of(&path["id"]);
        if path["args"].is_null() {
            return name;
        }
        match tagged(&path["args"]) {
            ("angle_bracketed", inner) => {
                let arguments = list(&inner["args"]).iter().map(|a| match tagged(a) {
                    ("lifetime", lifetime) => self.lifetime(lifetime),
                    ("type", value) => self.of_type(value),
                    _ => unsupported(a),
                });
                let constraints = list(&inner["constraints"]).iter().map(|c| {
                    let name = text(&c["name"]);
                    match tagged(&c["binding"]) {
                        ("equality", term) => format!("{name} = {}", self.of_type(&term["type"])),
                        _ => unsupported(c),
                    }
                });
                name + &in_angle_brackets(&arguments.chain(constraints).collect::<Vec<_>>())
            }
            ("parenthesized", inner) => {
                // The arguments of a closure have lifetimes of their own.
                let elided = "'_";
                let syntax = Syntax { elided, ..*self };
                let inputs = syntax.types(&inner["inputs"]).join(", ");
                format!("{name}({inputs}) -> {}", syntax.of_type(&inner["output"]))
            }
            _ => unsupported(path),
        }
    }

    fn trait_bound(&self, bound: &Value) -> String {
        let lifetimes = list(&bound["generic_params"]).iter();
        let lifetimes: Vec<String> = lifetimes.map(|p| text(&p["name"]).to_owned()).collect();
        let prefix = match lifetimes.is_empty() {
            true if bound["modifier"] == "maybe" => "?".to_owned(),
            true => String::new(),
            false => format!("for{} ", in_angle_brackets(&lifetimes)),
        };
        prefix + &self.path(&bound["trait"])
    }

    fn bounds(&self, bounds: &Value) -> String {
        let bounds = list(bounds).iter().map(|bound| match tagged(bound) {
            ("trait_bound", bound) => self.trait_bound(bound),
            ("outlives", lifetime) => self.lifetime(lifetime),
            ("use", captured) => {
                let names = list(captured).iter().map(|c| match tagged(c) {
                    ("lifetime", lifetime) => self.lifetime(lifetime),
                    (_, name) => text(name).to_owned(),
                });
                format!("use<{}>", names.collect::<Vec<_>>().join(", "))
            }
            _ => unsupported(bound),
        });
        bounds.collect::<Vec<_>>().join(" + ")
    }

    /// Returns the generics of an item, with all bounds in the `where` clause.
    pub fn generics(&self, value: &Value) -> Generics {
        let mut generics = Generics::default();
        for parameter in list(&value["params"]) {
            let name = text(&parameter["name"]).to_owned();
            let bounds = match tagged(&parameter["kind"]) {
                // The signature has these as `impl Trait`.
                ("type", kind) if kind["is_synthetic"] == true => continue,
                ("type", kind) => {
                    generics.types.push(name.clone());
                    self.bounds(&kind["bounds"])
                }
                ("lifetime", kind) => {
                    generics.lifetimes.push(name.clone());
                    let outlives = list(&kind["outlives"]).iter().map(text);
                    outlives.collect::<Vec<_>>().join(" + ")
                }
                _ => unsupported(parameter),
            };
            if !bounds.is_empty() {
                generics.predicates.push(format!("{name}: {bounds}"));
            }
        }
        for predicate in list(&value["where_predicates"]) {
            let ("bound_predicate", predicate) = tagged(predicate) else {
                unsupported(predicate)
            };
            let bounded = self.of_type(&predicate["type"]);
            let bounds = self.bounds(&predicate["bounds"]);
            generics.predicates.push(format!("{bounded}: {bounds}"));
        }
        generics
    }
}
