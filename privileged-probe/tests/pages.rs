//! Manual and completions that packages ship for the probe: `pages/`, made from the very definition of its command line.
//!
//! They are kept as files so that the privileged program holds no code that writes them. `BULKHEAD_REGENERATE=1` writes them again.

use clap::{Command, CommandFactory};
use clap_complete::Shell;
use probe::cli::Cli;
use std::collections::BTreeMap;
use std::path::Path;

/// The page of `command`, and those of its verbs.
fn manual(command: &Command, pages: &mut BTreeMap<String, Vec<u8>>) {
    for verb in command.get_subcommands().filter(|verb| verb.get_name() != "help") {
        manual(verb, pages);
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(command.clone()).section("8").render(&mut text).expect("memory takes it");
    pages.insert(format!("{}.8", command.get_display_name().unwrap_or(command.get_name())), text);
}

#[test]
fn manual_and_completions_are_those_of_the_command_line() {
    let mut pages = BTreeMap::new();
    let mut whole = Cli::command();
    whole.build();
    manual(&whole, &mut pages);
    for (shell, file) in [(Shell::Bash, "probe.bash"), (Shell::Fish, "probe.fish"), (Shell::Zsh, "_probe")] {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "probe", &mut text);
        pages.insert(file.into(), text);
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("pages");
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        std::fs::create_dir_all(&folder).expect("a folder");
        for (name, text) in &pages {
            std::fs::write(folder.join(name), text).expect("a page");
        }
    }
    let kept = std::fs::read_dir(&folder).expect("privileged-probe/pages").map(|entry| {
        let entry = entry.expect("an entry");
        (entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path()).expect("a page"))
    });
    let kept: BTreeMap<_, _> = kept.collect();
    let names = |pages: &BTreeMap<String, Vec<u8>>| pages.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&kept), names(&pages));
    for (name, text) in &pages {
        assert!(
            kept[name] == *text,
            "pages/{name} is not what the program generates: BULKHEAD_REGENERATE=1 writes it again"
        );
    }
}
