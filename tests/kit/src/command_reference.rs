//! Generates the reference page of a program from the definitions of its commands.

use clap::{Arg, Command};

/// Returns the body of the page. With a `model`, the other commands only name the arguments that they share with
/// that command.
pub fn generate(mut root: Command, model: Option<&str>) -> String {
    root.build();
    let program = root.get_name();
    let mut page = description(&root);
    page += "| command | purpose |\n|---|---|\n";
    for (name, command) in subcommands(&root, program) {
        let (short_name, anchor) = (command.get_name(), name.replace(' ', "-"));
        let about = command.get_about().expect("a description");
        page += &format!("| [{short_name}](#{anchor}) | {about} |\n");
    }
    page += "\n## Options of all commands\n\n";
    page += &argument_table(own_arguments(&root, None));
    let model = model.map(|name| root.find_subcommand(name).expect("the model exists"));
    add_sections(&mut page, &root, program, model);
    page
}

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

/// Returns the visible arguments that a command does not inherit from `parent`.
fn own_arguments<'c>(command: &'c Command, parent: Option<&Command>) -> Vec<&'c Arg> {
    let is_inherited = |argument: &Arg| {
        let mut inherited = parent.iter().flat_map(|parent| parent.get_arguments());
        inherited.any(|it| it.is_global_set() && it.get_id() == argument.get_id())
    };
    let is_listed = |argument: &&Arg| {
        !argument.is_hide_set() && argument.get_id() != "help" && !is_inherited(argument)
    };
    command.get_arguments().filter(is_listed).collect()
}

fn argument_table(arguments: Vec<&Arg>) -> String {
    match arguments.into_iter().map(argument_row).collect::<String>() {
        rows if rows.is_empty() => rows,
        rows => format!("| argument | meaning | default |\n|---|---|---|\n{rows}\n"),
    }
}

/// Returns the table of a command's arguments, and a sentence for those that `model` has, too.
fn arguments(command: &Command, parent: &Command, model: Option<&Command>) -> String {
    let all = own_arguments(command, Some(parent));
    let Some(model) = model.filter(|model| model.get_name() != command.get_name()) else {
        return argument_table(all);
    };
    let rows = Vec::from_iter(model.get_arguments().map(argument_row));
    let (shared, own): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|it| rows.contains(&argument_row(it)));
    let mut text = argument_table(own);
    if !shared.is_empty() {
        let flags = shared.iter().filter_map(|it| it.get_long());
        let flags = Vec::from_iter(flags.map(|flag| format!("`--{flag}`")));
        text += &format!("As for `{}`: {}.\n\n", model.get_name(), flags.join(", "));
    }
    text
}

/// Appends a section for each command below `parent`.
fn add_sections(page: &mut String, parent: &Command, parent_name: &str, model: Option<&Command>) {
    for (name, command) in subcommands(parent, parent_name) {
        let level = "#".repeat(name.split(' ').count());
        let usage = command.clone().render_usage().to_string();
        let usage = usage.trim_start_matches("Usage: ");
        *page += &format!("{level} {name}\n\n{}", description(command));
        *page += &format!("    {usage}\n\n{}", arguments(command, parent, model));
        add_sections(page, command, &name, model);
    }
}
