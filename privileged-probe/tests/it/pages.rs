//! Checks that the man pages and shell completions in `pages/` match the probe's command line.
//!
//! They are committed so that the privileged binary contains no code to generate them. Set `BULKHEAD_REGENERATE=1` to
//! regenerate them.

use clap::{Command, CommandFactory};
use clap_complete::Shell;
use probe::cli::Cli;
use std::collections::BTreeMap;
use std::path::Path;

/// Adds the man pages of `command` and its subcommands.
fn manual(command: &Command, pages: &mut BTreeMap<String, Vec<u8>>) {
    for subcommand in command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help") {
        manual(subcommand, pages);
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(command.clone()).section("8").render(&mut text).expect("render the man page");
    pages.insert(format!("{}.8", command.get_display_name().unwrap_or(command.get_name())), text);
}

#[test]
fn man_pages_and_completions_match_the_command_line() {
    let mut pages = BTreeMap::new();
    let mut cli = Cli::command();
    cli.build();
    manual(&cli, &mut pages);
    for (shell, file) in [(Shell::Bash, "probe.bash"), (Shell::Fish, "probe.fish"), (Shell::Zsh, "_probe")] {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "probe", &mut text);
        pages.insert(file.into(), text);
    }
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("pages");
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        std::fs::create_dir_all(&dir).expect("create the directory");
        for (name, text) in &pages {
            std::fs::write(dir.join(name), text).expect("write the file");
        }
    }
    let committed = std::fs::read_dir(&dir).expect("list the directory").map(|entry| {
        let entry = entry.expect("read the directory entry");
        (entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path()).expect("read the file"))
    });
    let committed: BTreeMap<_, _> = committed.collect();
    let names = |pages: &BTreeMap<String, Vec<u8>>| pages.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&committed), names(&pages));
    for (name, text) in &pages {
        assert!(
            committed[name] == *text,
            "pages/{name} is out of date; run this test with BULKHEAD_REGENERATE=1 to regenerate it"
        );
    }
}
