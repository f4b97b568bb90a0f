//! Arranges the commands of `gateway --help` in groups, which clap cannot do by itself.

use clap::Command;
use std::fmt::Write;

/// A command that is not named here belongs to the last group.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Run", &["run", "demo", "reload", "log-level"]),
    ("Explore the data", &["services", "logs", "traces", "metrics", "profile"]),
    ("Send less", &["usage", "sampling", "release"]),
    ("Write a configuration", &["check", "diff", "test", "parse", "relabel", "config", "convert"]),
    ("Operate", &["problems", "why", "top", "targets", "wal", "cluster", "leave", "edges", "join", "support"]),
    ("Install", &[]),
];

const COMMON_FLAGS: [&str; 8] =
    ["config", "storage", "http", "otlp_grpc", "otlp_http", "set", "log_format", "log_level"];

pub(super) fn with_groups(command: Command) -> Command {
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let all = || command.get_subcommands().map(Command::get_name);
    let rest: Vec<&str> = all().filter(|name| !is_grouped(name)).collect();
    let width = all().map(str::len).max().unwrap_or(0);

    // Scripts read the list up to the first empty line, and take each line with two leading spaces for a command.
    let (heading, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let mut list = format!("{heading}Commands:{heading:#}\n");
    for (title, names) in GROUPS {
        let _ = writeln!(list, " {title}:");
        for name in if names.is_empty() { &rest[..] } else { names } {
            let about = command.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string);
            let _ = writeln!(list, "  {literal}{name:width$}{literal:#}  {}", about.unwrap_or_default());
        }
    }

    let options = format!("{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    let template = format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}\n{options}");
    command.help_template(template)
}

/// Hides the variables of the flags that concern one call, such as `BULKHEAD_ROUTE`. They still work.
pub(super) fn without_rare_variables(command: Command) -> Command {
    let command = command.mut_args(|arg| {
        let is_common = COMMON_FLAGS.contains(&arg.get_id().as_str());
        arg.hide_env(!is_common)
    });
    command.mut_subcommands(without_rare_variables)
}
