//! Generates docs/reference/flags.md from the table of flags, and compares it with the page.

use super::flags::{FLAGS, Flag, Successor, Support, ValueType};
use super::former::FORMER_FLAGS;
use super::parse::variable_name;
use super::temporary;
use quoin_testkit::reference_page;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/flags.md");

/// The text above each table, in the order of [`Support`].
const SECTIONS: [&str; 5] = [
    "The server `quoin` accepts these flags [on the command line, as variables, or in a configuration \
     file](../operating/server.md#settings). Some [differ from etcd's](etcd/flags.md).",
    "## Flags of etcd that are ignored\n\nThe server accepts these flags, and logs why they have no effect.",
    "## Flags of etcd that only warn\n\nUnless such a flag has its default, the server logs a warning, \
     and runs without the feature.",
    "## Flags of etcd that are refused\n\nUnless such a flag has its default, the server does not start.",
    "## Flags of etcd 3.4 to 3.6 that have a successor\n\nThe server logs a warning, and passes the \
     value to the successor, unless the same source also sets the successor.",
];

/// Returns the index of a flag's section, and its row there; `None` for an alias.
fn row(flag: &Flag) -> Option<(usize, String)> {
    let (section, text) = match flag.support {
        Support::Supported(_) => (0, flag.help.to_owned()),
        Support::Alias(_) => return None,
        Support::Ignored(why) => (1, why.to_owned()),
        Support::Unsupported(why) => (2, why.to_owned()),
        Support::Rejected(why) => (3, why.to_owned()),
        Support::Replaced(Successor::Flag(name)) => (4, format!("see --{name}")),
        Support::Replaced(Successor::Gate(name)) => (4, format!("the feature gate {name}")),
    };
    let value = match flag.value_type {
        ValueType::Text => "string",
        ValueType::List => "list",
        ValueType::Number => "integer",
        ValueType::Duration => "duration",
        ValueType::Bool => "boolean",
    };
    let code = |text: &str| format!("`{text}`").replace("``", "");
    let has_variable = flag.is_setting() && flag.name != temporary::FLAG;
    let variable = has_variable.then(|| variable_name(flag.name));
    let (name, default) = (flag.name, code(flag.default));
    let variable = code(&variable.unwrap_or_default());
    let row = format!("| `--{name}` | {value} | {default} | {text} | {variable} |\n");
    Some((section, row))
}

#[test]
fn the_page_is_up_to_date() {
    let header = "| flag | value | default | description | variable |\n|---|---|---|---|---|\n";
    let mut sections = SECTIONS.map(|text| format!("{text}\n\n{header}"));
    for (section, row) in FLAGS.iter().chain(FORMER_FLAGS).filter_map(row) {
        sections[section] += &row;
    }
    reference_page::check(PAGE, "Flags", "src/server/config", &sections.join("\n"));
}
