//! Generates docs/reference/quoinctl.md from the definitions of the commands, and compares it with the page.

use crate::cli::Cli;
use clap::{Arg, Command, CommandFactory};
use quoin_testkit::reference_page;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/quoinctl.md"
);

/// Returns the visible commands below `parent`, each with its whole name.
fn subcommands<'c>(parent: &'c Command, name: &str) -> Vec<(String, &'c Command)> {
    let is_listed = |command: &&Command| !command.is_hide_set() && command.get_name() != "help";
    let named = |command: &'c Command| (format!("{name} {}", command.get_name()), command);
    let listed = parent.get_subcommands().filter(is_listed);
    listed.map(named).collect()
}

/// Returns the description of a command as paragraphs.
fn description(command: &Command) -> String {
    let text = command.get_long_about().or(command.get_about());
    let text = text.expect("each command has a description").to_string();
    let paragraphs = text.split("\n\n").map(|it| it.trim().trim_end_matches('.'));
    paragraphs.map(|it| format!("{it}.\n\n")).collect()
}

fn argument_row(argument: &Arg) -> String {
    let short = argument.get_short().map(|name| format!("`-{name}`, "));
    let help = argument.get_long_help().or(argument.get_help());
    let mut help = help.expect("each argument has a description").to_string();
    let mut defaults = Vec::new();
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        if !values.is_empty() && !argument.is_hide_possible_values_set() {
            let shown = values.iter().filter(|value| !value.is_hide_set());
            let names: Vec<&str> = shown.map(|value| value.get_name()).collect();
            help += &format!(": {}", names.join(", "));
        }
        let values = argument.get_default_values().iter();
        let values = values.filter(|value| !value.is_empty());
        defaults.extend(values.map(|value| format!("`{}`", value.display())));
    }
    format!(
        "| {}`{argument}` | {} | {} |\n",
        short.unwrap_or_default(),
        help.replace('\n', " ").replace('|', "\\|"),
        defaults.join(", ")
    )
}

/// Returns the table of the arguments that a command does not inherit from `parent`.
fn argument_table(command: &Command, parent: Option<&Command>) -> String {
    let is_inherited = |argument: &Arg| {
        let mut inherited = parent.iter().flat_map(|parent| parent.get_arguments());
        inherited.any(|it| it.is_global_set() && it.get_id() == argument.get_id())
    };
    let is_listed = |argument: &&Arg| {
        !argument.is_hide_set() && argument.get_id() != "help" && !is_inherited(argument)
    };
    let listed = command.get_arguments().filter(is_listed);
    match listed.map(argument_row).collect::<String>() {
        rows if rows.is_empty() => rows,
        rows => format!("| argument | meaning | default |\n|---|---|---|\n{rows}\n"),
    }
}

/// Appends a section for each command below `parent`.
fn add_sections(page: &mut String, parent: &Command, parent_name: &str) {
    for (name, command) in subcommands(parent, parent_name) {
        let level = "#".repeat(name.split(' ').count());
        let usage = command.clone().render_usage().to_string();
        let usage = usage.trim_start_matches("Usage: ");
        *page += &format!("{level} {name}\n\n{}", description(command));
        *page += &format!("    {usage}\n\n{}", argument_table(command, Some(parent)));
        add_sections(page, command, &name);
    }
}

#[test]
fn the_page_is_up_to_date() {
    let mut root = Cli::command();
    root.build();
    let mut page = description(&root);
    page += "| command | purpose |\n|---|---|\n";
    for (name, command) in subcommands(&root, "quoinctl") {
        let (short_name, anchor) = (command.get_name(), name.replace(' ', "-"));
        let about = command.get_about().expect("a description");
        page += &format!("| [{short_name}](#{anchor}) | {about} |\n");
    }
    page += "\n## Options of all commands\n\n";
    page += &argument_table(&root, None);
    add_sections(&mut page, &root, "quoinctl");
    reference_page::check(PAGE, "quoinctl", "tools/quoinctl/src", &page);
}
