//! Checks the errors that are reported for invalid configuration files.
//!
//! `NN-name.yaml` is a file with a common mistake, and `NN-name.txt` is the expected output. After changing a message,
//! run with `BULKHEAD_REGENERATE=1` and review the diff.

use config::{FakeEnvironment, Request, load};
use gateway::cli::Format;
use gateway::commands::configuration::check;
use std::error::Error;
use std::path::PathBuf;

/// The value of every secret in the files. No output may contain it.
const MARKER: &str = "hunter2";
/// The minimum number of files, so that the test cannot pass without finding any.
const FILES_MIN: usize = 40;

fn error_output(file: PathBuf) -> String {
    let variable = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    let environment = FakeEnvironment {
        variables: [("HOME", "/home/someone"), ("SIZE_WITHOUT_UNIT", "42")].map(variable).into(),
        host_name: Some("n1".to_owned()),
        ..FakeEnvironment::default()
    };
    match load(&Request { files: vec![file], ..Request::default() }, &environment) {
        Ok(loaded) => format!("NOT REFUSED\n{}", loaded.findings.render()),
        Err(findings) => format!("{findings}\n"),
    }
}

#[test]
fn every_invalid_file_gives_the_expected_errors() -> Result<(), Box<dyn Error>> {
    // The path is relative, because the output contains it.
    let dir = PathBuf::from("tests/it/broken_config");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&dir)?.map(|entry| Ok(entry?.path())).collect::<Result<_, std::io::Error>>()?;
    files.retain(|path| path.extension().is_some_and(|end| end == "yaml"));
    files.sort();
    assert!(files.len() >= FILES_MIN, "found only {} invalid files", files.len());
    let mut mismatches = Vec::new();
    for file in files {
        let output = error_output(file.clone());
        // The output must show the position.
        let has_position = output.contains(&format!("  --> {}:", file.display()));
        // It must also suggest a fix: a help text, a correction, or the expected type.
        let fix = ["= help: ", "did you mean", " must be "].iter().any(|word| output.contains(word));
        assert!(has_position && fix, "the error for {} has no position or no fix:\n{output}", file.display());
        let request = Request { files: vec![file.clone()], ..Request::default() };
        let exit = check(&request, true, Format::Text, &mut Vec::new(), &mut Vec::new())?;
        assert_eq!(exit as u8, 78, "{}", file.display());
        assert!(!output.contains(MARKER), "{} shows a secret:\n{output}", file.display());
        let stored = file.with_extension("txt");
        if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
            std::fs::write(&stored, &output)?;
        }
        if std::fs::read_to_string(&stored).unwrap_or_default() != output || output.starts_with("NOT REFUSED") {
            mismatches.push(format!("{}:\n{output}", file.display()));
        }
    }
    assert!(
        mismatches.is_empty(),
        "the output for {} files differs from the expected one:\n\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    Ok(())
}
