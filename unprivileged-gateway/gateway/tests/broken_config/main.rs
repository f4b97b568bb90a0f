//! Broken configuration files and what is reported about each.
//!
//! `NN-name.yaml` is a file with a common mistake, `NN-name.txt` the whole answer. After a deliberate change of wording run with
//! `BULKHEAD_REGENERATE=1` and read the difference before committing it.

use config::{FakeEnvironment, Request, load};
use gateway::cli::{Format, check};
use std::error::Error;
use std::path::PathBuf;

/// The value of every secret in the files; no output may hold it.
const MARKER: &str = "hunter2";
/// At least so many broken files are kept.
const FILES_MIN: usize = 40;

fn answer(file: PathBuf) -> String {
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
fn every_broken_file_is_answered_as_stored() -> Result<(), Box<dyn Error>> {
    // Relative, because the answer names the file as it was given.
    let folder = PathBuf::from("tests/broken_config");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<Result<_, std::io::Error>>()?;
    files.retain(|path| path.extension().is_some_and(|end| end == "yaml"));
    files.sort();
    assert!(files.len() >= FILES_MIN, "only {} broken files", files.len());
    let mut wrong = Vec::new();
    for file in files {
        let answer = answer(file.clone());
        // Where, with the line and a mark below it.
        let placed =
            answer.contains(&format!("  --> {}:", file.display())) && answer.contains("| ") && answer.contains('^');
        // What to do: a word to write instead, what it should be, or a sentence.
        let fix = ["= help: ", "did you mean", " must be "].iter().any(|word| answer.contains(word));
        assert!(placed && fix, "{} is answered without a place or a fix:\n{answer}", file.display());
        let request = Request { files: vec![file.clone()], ..Request::default() };
        let exit = check(&request, true, Format::Text, &mut Vec::new(), &mut Vec::new())?;
        assert_eq!(exit as u8, 78, "{}", file.display());
        assert!(!answer.contains(MARKER), "{} shows a secret:\n{answer}", file.display());
        let stored = file.with_extension("txt");
        if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
            std::fs::write(&stored, &answer)?;
        }
        if std::fs::read_to_string(&stored).unwrap_or_default() != answer || answer.starts_with("NOT REFUSED") {
            wrong.push(format!("{}:\n{answer}", file.display()));
        }
    }
    assert!(wrong.is_empty(), "{} answers differ from what is stored:\n\n{}", wrong.len(), wrong.join("\n"));
    Ok(())
}
