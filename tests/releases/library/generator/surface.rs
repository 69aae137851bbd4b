//! Finds the public items of the client library in rustdoc's JSON, and the paths that name them.

use std::collections::BTreeMap;

use serde_json::Value;

/// The modules of the client library.
pub const MODULES: [&str; 3] = ["api", "client", "wire"];

/// The public items of one crate of a release.
pub struct Surface {
    json: Value,
    /// The id of each item, by its path without `quoin::`. An item may have several paths.
    ids: BTreeMap<String, u64>,
}

impl Surface {
    /// Reads the output of `rustdoc --output-format json`.
    pub fn new(json: Value) -> Surface {
        let mut surface = Surface {
            json,
            ids: BTreeMap::new(),
        };
        let mut ids = BTreeMap::new();
        let (root, mut prefix) = (&surface.json["root"], "");
        // This crate is the module `client` itself; the others contain their modules.
        if surface.item(root)["name"] == "quoin_client" {
            ids.insert(
                "client".to_owned(),
                root.as_u64().expect("an id is a number"),
            );
            prefix = "client::";
        }
        surface.collect(root, prefix, &mut ids);
        ids.retain(|path, _| MODULES.contains(&top_module(path)));
        surface.ids = ids;
        surface
    }

    fn collect(&self, module: &Value, prefix: &str, ids: &mut BTreeMap<String, u64>) {
        for id in list(&self.item(module)["inner"]["module"]["items"]) {
            let (name, id) = match tagged(&self.item(id)["inner"]) {
                ("use", import) => {
                    assert_eq!(import["is_glob"], false, "export by name: {import}");
                    (&import["name"], &import["id"])
                }
                _ => (&self.item(id)["name"], id),
            };
            let path = format!("{prefix}{}", text(name));
            if tagged(&self.item(id)["inner"]).0 == "module" {
                self.collect(id, &format!("{path}::"), ids);
            }
            ids.insert(path, id.as_u64().expect("an id is a number"));
        }
    }

    /// Returns the item with this id.
    pub fn item(&self, id: &Value) -> &Value {
        &self.json["index"][id.to_string()]
    }

    /// Returns the items in and below a module of [`MODULES`], with their paths.
    pub fn items_of(&self, module: &str) -> Vec<(&str, &Value)> {
        let ids = self.ids.iter();
        ids.filter(|(path, _)| top_module(path) == module)
            .map(|(path, id)| (path.as_str(), self.item(&Value::from(*id))))
            .collect()
    }

    /// Returns the paths of the structs and enums in and below a module.
    pub fn types_of(&self, module: &str) -> Vec<&str> {
        let items = self.items_of(module).into_iter();
        items
            .filter(|(_, item)| matches!(tagged(&item["inner"]).0, "struct" | "enum"))
            .map(|(path, _)| path)
            .collect()
    }

    /// Returns the path by which a program names a type or trait of any crate.
    pub fn path_of(&self, id: &Value) -> String {
        if let Some((path, _)) = self.ids.iter().find(|(_, known)| id == *known) {
            return format!("quoin::{path}");
        }
        let defined = list(&self.json["paths"][id.to_string()]["path"]);
        let defined: Vec<&str> = defined.iter().map(text).collect();
        // These crates define their items in private modules, below the public ones.
        match defined[..] {
            ["std" | "core" | "alloc", module, .., name] => format!("std::{module}::{name}"),
            ["quoin_protocol", module, .., name] => format!("quoin::{module}::{name}"),
            _ => defined.join("::"),
        }
    }
}

fn top_module(path: &str) -> &str {
    path.split("::").next().unwrap_or(path)
}

/// Returns the tag and the content of a value of one of rustdoc's enums.
pub fn tagged(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((tag, content)) => (tag, content),
        None => (text(value), &Value::Null),
    }
}

/// Returns the content of a string.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| unsupported(value))
}

/// Returns the elements of an array.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| unsupported(value))
}

/// Stops the generator, because skipping a construct would leave an item unchecked.
#[track_caller]
pub fn unsupported(value: &Value) -> ! {
    panic!(
        "extend tests/releases/library/generator, which cannot read this part of rustdoc's JSON: {value}"
    )
}
