//! Decides which checks each public item gets.
//!
//! The name of a check is the path of its item, and a word if the item has several checks.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::functions::{Signature, implementation};
use crate::surface::{Surface, list, tagged, text, unsupported};
use crate::syntax::{Generics, Syntax};

/// Traits that rustdoc lists, and that a program cannot use as a bound.
const UNUSABLE_TRAITS: [&str; 5] = [
    "std::clone::TrivialClone",
    "std::marker::Freeze",
    "std::marker::StructuralPartialEq",
    "std::marker::UnsafeUnpin",
    "std::ops::Drop",
];

/// Collects the checks of a release.
pub struct Checks<'a> {
    surface: &'a Surface,
    syntax: Syntax<'a>,
    /// The names of the checks to leave out, and whether each has occurred.
    exceptions: BTreeMap<&'a str, bool>,
    lines: Vec<String>,
}

/// A struct or an enum.
struct Type<'a> {
    /// The path without `quoin::`.
    path: &'a str,
    generics: Generics,
}

impl Type<'_> {
    /// Returns the type with its parameters.
    fn name(&self) -> String {
        format!("quoin::{}{}", self.path, self.generics.parameters())
    }

    /// Returns a function that is generic over the type's parameters.
    fn function(&self, inputs: &str, output: &str, body: &str) -> String {
        let (parameters, clause) = (self.generics.parameters(), self.generics.clause());
        format!("fn f{parameters}({inputs}) -> {output}{clause} {{ {body} }}")
    }
}

/// The public fields of a struct or of a variant.
struct Fields {
    /// `plain` or `struct` for named fields, `tuple`, or `unit`.
    form: String,
    /// The name or position of each field, and its type.
    public: Vec<(String, String)>,
    /// Whether programs can rely on there being no other field.
    is_complete: bool,
}

impl Fields {
    /// Returns the fields as they follow a name in an expression or a pattern, bound to `a0`, `a1`….
    fn bindings(&self) -> String {
        let fields = self.public.iter().enumerate();
        let mut bindings: Vec<String> = fields
            .map(|(at, (name, _))| match self.form.as_str() {
                "tuple" => format!("a{at}"),
                _ => format!("{name}: a{at}"),
            })
            .collect();
        bindings.extend((!self.is_complete).then(|| "..".to_owned()));
        match self.form.as_str() {
            "unit" if self.is_complete => String::new(),
            "tuple" => format!("({})", bindings.join(", ")),
            _ => format!(" {{ {} }}", bindings.join(", ")),
        }
    }

    /// Returns the fields as the inputs of a function.
    fn inputs(&self) -> String {
        let fields = self.public.iter().enumerate();
        let inputs: Vec<String> = fields.map(|(at, (_, t))| format!("a{at}: {t}")).collect();
        inputs.join(", ")
    }
}

/// Returns the names in a list of exceptions, which has one on each line, or a comment.
pub fn exception_names(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn is_exhaustive(item: &Value) -> bool {
    !list(&item["attrs"]).iter().any(|a| a == "non_exhaustive")
}

impl<'a> Checks<'a> {
    /// Creates the collection. `exceptions` is the text of the file that lists them.
    pub fn new(surface: &'a Surface, exceptions: &'a str) -> Checks<'a> {
        let names = exception_names(exceptions);
        Checks {
            surface,
            syntax: Syntax::new(surface),
            exceptions: names.map(|name| (name, false)).collect(),
            lines: Vec::new(),
        }
    }

    /// Returns whether a check has matched this exception.
    pub fn has_left_out(&self, name: &str) -> bool {
        self.exceptions.get(name) == Some(&true)
    }

    /// Returns the checks of all items in and below a module.
    pub fn of_module(&mut self, module: &str) -> Vec<String> {
        for (path, item) in self.surface.items_of(module) {
            let full = format!("quoin::{path}");
            match tagged(&item["inner"]) {
                ("module", _) => self.add(path, format!("use {full} as _;")),
                ("constant", constant) => {
                    let of_type = self.syntax.of_type(&constant["type"]);
                    self.constant(path, &full, &Generics::default(), &of_type);
                }
                ("function", function) => {
                    let signature = Signature::new(self.syntax, &Generics::default(), function);
                    self.function(path, &full, &signature);
                }
                ("trait", definition) => self.of_trait(path, definition),
                (kind @ ("struct" | "enum"), definition) => {
                    let generics = self.syntax.generics(&definition["generics"]);
                    let owner = Type { path, generics };
                    match kind {
                        "struct" => self.of_struct(&owner, item),
                        _ => self.of_enum(&owner, item),
                    }
                    self.of_impls(path, list(&definition["impls"]));
                }
                _ => unsupported(item),
            }
        }
        std::mem::take(&mut self.lines)
    }

    fn is_exception(&mut self, name: &str) -> bool {
        let used = self.exceptions.get_mut(name);
        used.map(|used| *used = true).is_some()
    }

    fn add(&mut self, name: &str, code: String) {
        if !self.is_exception(name) {
            self.lines.push(format!("check!({name:?}, {code});"));
        }
    }

    fn constant(&mut self, name: &str, path: &str, generics: &Generics, of_type: &str) {
        let (parameters, clause) = (generics.parameters(), generics.clause());
        let signature = format!("const fn f{parameters}() -> Exactly<{of_type}>{clause}");
        self.add(name, format!("{signature} {{ exactly!({path}) }}"));
    }

    fn function(&mut self, name: &str, path: &str, signature: &Signature) {
        for (aspect, code) in signature.checks(path) {
            self.add(&format!("{name}{aspect}"), code);
        }
    }

    /// Returns the fields of a struct or of a variant.
    fn fields(&self, owner: &Type<'_>, item: &Value) -> Fields {
        let self_type = &owner.name();
        let syntax = Syntax {
            self_type,
            ..self.syntax
        };
        let (form, ids, is_stripped) = match tagged(&tagged(&item["inner"]).1["kind"]) {
            (_, Value::Null) => ("unit", &[][..], false),
            ("tuple", ids) => ("tuple", list(ids), list(ids).contains(&Value::Null)),
            (form, inner) => {
                let is_stripped = inner["has_stripped_fields"] == true;
                (form, list(&inner["fields"]), is_stripped)
            }
        };
        let public = ids.iter().filter(|id| !id.is_null()).map(|id| {
            let field = self.surface.item(id);
            let of_type = syntax.of_type(&field["inner"]["struct_field"]);
            (text(&field["name"]).to_owned(), of_type)
        });
        let is_complete = !is_stripped && is_exhaustive(item);
        Fields {
            // Only braces can skip the hidden fields of a tuple.
            form: if is_complete { form } else { "plain" }.to_owned(),
            public: public.collect(),
            is_complete,
        }
    }

    fn of_struct(&mut self, owner: &Type<'_>, item: &Value) {
        let (path, name) = (owner.path, owner.name());
        let fields = self.fields(owner, item);
        for (field, of_type) in &fields.public {
            let body = format!("let _: Exactly<&{of_type}> = exactly!(&value.{field});");
            let code = owner.function(&format!("value: &{name}"), "()", &body);
            self.add(&format!("{path}::{field}"), code);
        }
        if fields.is_complete {
            let literal = format!("quoin::{path}{}", fields.bindings());
            let code = owner.function(&fields.inputs(), &name, &literal);
            self.add(&format!("{path} literal"), code);
        }
    }

    fn of_enum(&mut self, owner: &Type<'_>, item: &Value) {
        let (name, definition) = (owner.name(), &item["inner"]["enum"]);
        let import = format!("use quoin::{}::*;", owner.path);
        self.add(&format!("{} import", owner.path), import);
        let mut arms = Vec::new();
        for id in list(&definition["variants"]) {
            let variant = self.surface.item(id);
            let path = format!("{}::{}", owner.path, text(&variant["name"]));
            let fields = self.fields(owner, variant);
            let pattern = format!("quoin::{path}{}", fields.bindings());
            if fields.is_complete {
                self.add(&path, owner.function(&fields.inputs(), &name, &pattern));
            }
            let types = fields.public.iter().enumerate().map(|(at, (_, of_type))| {
                format!("let _: Exactly<&{of_type}> = exactly!(&a{at}); ")
            });
            let types: String = types.collect();
            let body = format!("if let {pattern} = value {{ {types}}}");
            let code = owner.function(&format!("value: {name}"), "()", &body);
            self.add(&format!("{path} pattern"), code);
            if let Some(number) = variant["inner"]["variant"]["discriminant"]["value"].as_str() {
                let code = format!("const C: () = assert!(quoin::{path} as i128 == {number});");
                self.add(&format!("{path} number"), code);
            }
            arms.push(if fields.public.is_empty() {
                format!("{pattern} => {{}}")
            } else {
                format!("quoin::{path} {{ .. }} => {{}}")
            });
        }
        if is_exhaustive(item) && definition["has_stripped_variants"] == false {
            let body = format!("match value {{ {} }}", arms.join(" "));
            let code = owner.function(&format!("value: {name}"), "()", &body);
            self.add(&format!("{} match", owner.path), code);
        }
    }

    fn of_impls(&mut self, path: &str, ids: &[Value]) {
        // The traits that are implemented under the same conditions share a line.
        let mut traits: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for id in ids {
            let block = &self.surface.item(id)["inner"]["impl"];
            if !block["blanket_impl"].is_null() || block["is_negative"] == true {
                continue;
            }
            let self_type = &self.syntax.of_type(&block["for"]);
            let syntax = Syntax {
                self_type,
                ..self.syntax
            };
            let mut generics = syntax.generics(&block["generics"]);
            if block["trait"].is_null() {
                self.of_members(path, syntax, &generics, list(&block["items"]));
                continue;
            }
            // The result of a function cannot leave out lifetimes as an `impl` block can.
            let elided = "'elided";
            let bound = self.trait_with_types(Syntax { elided, ..syntax }, block);
            if bound.contains(elided) {
                generics.lifetimes.push(elided.to_owned());
            }
            if !UNUSABLE_TRAITS.contains(&bound.as_str())
                && !self.is_exception(&format!("{path} {bound}"))
            {
                let (parameters, clause) = (generics.parameters(), generics.clause());
                let code = format!(
                    "fn f{parameters}(value: {self_type}) -> impl TRAITS{clause} {{ value }}"
                );
                traits.entry(code).or_default().push(bound);
            }
        }
        for (code, mut bounds) in traits {
            bounds.sort();
            let code = code.replace("TRAITS", &bounds.join(" + "));
            self.add(&format!("{path} traits"), code);
        }
    }

    /// Returns the trait of an `impl` block as a bound that fixes its associated types.
    fn trait_with_types(&self, syntax: Syntax<'_>, block: &Value) -> String {
        let mut bound = syntax.path(&block["trait"]);
        for member in list(&block["items"]).iter().map(|id| self.surface.item(id)) {
            if let Some(associated) = member["inner"].get("assoc_type") {
                let start = match bound.strip_suffix('>') {
                    Some(start) => format!("{start}, "),
                    None => format!("{bound}<"),
                };
                let of_type = syntax.of_type(&associated["type"]);
                bound = format!("{start}{} = {of_type}>", text(&member["name"]));
            }
        }
        bound
    }

    /// Adds the checks of the methods and constants of a type or trait.
    fn of_members(&mut self, owner: &str, syntax: Syntax<'_>, generics: &Generics, ids: &[Value]) {
        for member in ids.iter().map(|id| self.surface.item(id)) {
            let name = text(&member["name"]);
            let path = format!("<{}>::{name}", syntax.self_type);
            let name = format!("{owner}::{name}");
            match tagged(&member["inner"]) {
                ("function", function) => {
                    self.function(&name, &path, &Signature::new(syntax, generics, function));
                }
                ("assoc_const", constant) => {
                    self.constant(&name, &path, generics, &syntax.of_type(&constant["type"]));
                }
                _ => unsupported(member),
            }
        }
    }

    /// Programs call the methods of a trait, and implement it with or without its provided ones.
    fn of_trait(&mut self, path: &str, definition: &Value) {
        let ids = list(&definition["items"]);
        let generics = Generics {
            types: vec!["This".to_owned()],
            predicates: vec![format!("This: quoin::{path}")],
            ..Generics::default()
        };
        let syntax = Syntax {
            self_type: "This",
            ..self.syntax
        };
        self.of_members(path, syntax, &generics, ids);
        for (aspect, with_provided) in [("required", false), ("provided", true)] {
            let members = ids.iter().map(|id| self.surface.item(id));
            let methods: Vec<String> = members
                .map(|member| (text(&member["name"]), &member["inner"]["function"]))
                .filter(|(_, function)| with_provided || function["has_body"] == false)
                .map(|(name, function)| implementation(self.syntax, name, function))
                .collect();
            let methods = methods.join(" ");
            let code = format!("struct S; impl quoin::{path} for S {{ {methods} }}");
            self.add(&format!("{path} {aspect}"), code);
        }
        if definition["is_dyn_compatible"] == true {
            let code = format!("fn f(_: &dyn quoin::{path}) {{}}");
            self.add(&format!("{path} dyn"), code);
        }
    }
}
