//! Writes the checks of a function: a function with the recorded signature that calls it.

use serde_json::Value;

use crate::surface::{list, tagged};
use crate::syntax::{Generics, Syntax, in_angle_brackets, tuple};

/// A function's signature, as a free function would have it.
pub struct Signature {
    /// The parameters of the function and of its `impl` block.
    generics: Generics,
    /// The function's own type parameters, as a caller would name them.
    turbofish: String,
    inputs: Vec<String>,
    output: String,
    is_async: bool,
    is_const: bool,
}

impl Signature {
    /// Reads the signature of a function. `outer` are the generics of its `impl` block.
    pub fn new(syntax: Syntax<'_>, outer: &Generics, function: &Value) -> Signature {
        let own = syntax.generics(&function["generics"]);
        let mut generics = outer.and(&own);
        let declared = list(&function["sig"]["inputs"]);
        let mut inputs: Vec<String> = declared.iter().map(|i| syntax.of_type(&i[1])).collect();
        let mut output = syntax.of_type(&function["sig"]["output"]);
        // A result borrows from `&self`; a free function must say so.
        if let Some(first) = declared.first().filter(|first| first[0] == "self")
            && let ("borrowed_ref", reference) = tagged(&first[1])
            && reference["lifetime"].is_null()
        {
            let elided = "'this";
            let syntax = Syntax { elided, ..syntax };
            generics.lifetimes.insert(0, elided.to_owned());
            inputs[0] = syntax.of_type(&first[1]);
            output = syntax.of_type(&function["sig"]["output"]);
        }
        Signature {
            generics,
            turbofish: if own.types.is_empty() {
                String::new()
            } else {
                format!("::{}", in_angle_brackets(&own.types))
            },
            inputs,
            output,
            is_async: function["header"]["is_async"] == true,
            is_const: function["header"]["is_const"] == true,
        }
    }

    /// Returns the checks of the function that `path` names: for each, what it adds to the name of
    /// the check, and its code.
    pub fn checks(&self, path: &str) -> Vec<(&'static str, String)> {
        let callee = format!("{path}{}", self.turbofish);
        let names: Vec<String> = (0..self.inputs.len()).map(|at| format!("a{at}")).collect();
        let call = format!("call({}, {callee})", tuple(&names));
        let output = &self.output;
        if !self.is_async {
            let exact = self.function(&format!("Exactly<{output}>"), &call);
            let mut checks = vec![("", exact)];
            if self.is_const {
                let call = format!("{callee}({})", names.join(", "));
                checks.push((" const", format!("const {}", self.function(output, &call))));
            }
            return checks;
        }
        let future = |bound| format!("Exactly<impl Future<Output = {output}>{bound}>");
        let sendable = self.for_threads();
        let spawned = (" Send", sendable.function(&future(" + Send"), &call));
        if sendable.inputs == self.inputs && sendable.generics == self.generics {
            vec![("", spawned.1)]
        } else {
            vec![("", self.function(&future(""), &call)), spawned]
        }
    }

    /// Returns the signature for callers whose arguments may move between threads. Their futures
    /// must be `Send`, or `tokio::spawn` refuses them.
    fn for_threads(&self) -> Signature {
        let mut generics = self.generics.clone();
        let bounds = generics.types.iter().map(|t| format!("{t}: Send + Sync"));
        generics.predicates.extend(bounds);
        let inputs = self.inputs.iter();
        Signature {
            generics,
            turbofish: self.turbofish.clone(),
            inputs: inputs
                .map(|input| input.replace("impl ", "impl Send + Sync + "))
                .collect(),
            output: self.output.clone(),
            ..*self
        }
    }

    fn function(&self, output: &str, body: &str) -> String {
        let inputs = self.inputs.iter().enumerate();
        let inputs: Vec<String> = inputs.map(|(at, t)| format!("a{at}: {t}")).collect();
        let (parameters, clause) = (self.generics.parameters(), self.generics.clause());
        let inputs = inputs.join(", ");
        format!("fn f{parameters}({inputs}) -> {output}{clause} {{ {body} }}")
    }
}

/// Returns a method as a program writes it when it implements a trait.
pub fn implementation(syntax: Syntax<'_>, name: &str, function: &Value) -> String {
    let generics = syntax.generics(&function["generics"]);
    let inputs = list(&function["sig"]["inputs"]).iter().map(|input| {
        let name = if input[0] == "self" { "self" } else { "_" };
        format!("{name}: {}", syntax.of_type(&input[1]))
    });
    let inputs = inputs.collect::<Vec<_>>().join(", ");
    let output = syntax.of_type(&function["sig"]["output"]);
    let (parameters, clause) = (generics.parameters(), generics.clause());
    format!("fn {name}{parameters}({inputs}) -> {output}{clause} {{ unreachable!() }}")
}
