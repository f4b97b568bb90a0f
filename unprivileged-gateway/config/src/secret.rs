//! Secrets of the configuration.
//!
//! A [`Secret`] prints, serialises and formats as `(secret)`, and its text is reached by one named method that a reviewer can search
//! for. A file form is read when it is used, so a rotated credential needs no restart. Limitation: the text is ordinary memory; a core
//! dump of this process holds it.

use crate::text_file;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The replacement of a masked secret.
pub const MASK: &str = "(secret)";

/// Largest credential file that is read, in bytes; a larger one is a wrong path.
pub const SECRET_FILE_BYTES_MAX: u64 = 64 * 1024;

/// A text that is never shown. Compares by content, so that a changed credential counts as a changed configuration.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// The text itself, for the one place that sends or compares it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(MASK)
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Secret, D::Error> {
        String::deserialize(d).map(Secret)
    }
}

impl JsonSchema for Secret {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> Cow<'static, str> {
        "Secret".into()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        crate::unit::SecretText::json_schema(generator)
    }
}

/// Where a secret comes from: the configuration itself (a warning of `check`), or a file that is read at each use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    Inline(Secret),
    File(PathBuf),
}

impl SecretSource {
    /// The current value. A file is read again each time; surrounding white space is not part of the secret.
    pub fn read(&self) -> Result<Secret, SecretError> {
        match self {
            SecretSource::Inline(secret) => Ok(secret.clone()),
            SecretSource::File(path) => read_line(path),
        }
    }
}

impl Serialize for SecretSource {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        SourceForm::from(self.clone()).serialize(s)
    }
}

impl<'de> Deserialize<'de> for SecretSource {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<SecretSource, D::Error> {
        Ok(match SourceForm::deserialize(d)? {
            SourceForm::Text(secret) => SecretSource::Inline(secret),
            SourceForm::File(form) => SecretSource::File(form.file),
        })
    }
}

impl From<SecretSource> for SourceForm {
    fn from(source: SecretSource) -> SourceForm {
        match source {
            SecretSource::Inline(secret) => SourceForm::Text(secret),
            SecretSource::File(file) => SourceForm::File(FileForm { file }),
        }
    }
}

/// How a header's value is written: the text, or the file that holds it.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum SourceForm {
    Text(Secret),
    File(FileForm),
}

/// The file form of a header's value.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct FileForm {
    /// File that holds the value; read at each use.
    #[schemars(with = "crate::unit::PathText")]
    file: PathBuf,
}

/// A credential could not be read; nothing was sent without it.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot read the credential file {path}: {source}; check that it exists and that this user may read it")]
    Read { path: String, source: std::io::Error },
    #[error("the credential file {path} is larger than {SECRET_FILE_BYTES_MAX} bytes; is it the right file?")]
    TooLarge { path: String },
    #[error("the credential file {path} is not UTF-8 text; a credential is one line of text")]
    NotText { path: String },
    #[error("the credential file {path} has several lines or a control character; leave only the credential in it")]
    NotOneLine { path: String },
    #[error("the credential file {path} is empty; write the credential into it")]
    Empty { path: String },
}

/// Reads one credential; bounded, so that a path to a device or a log cannot fill the memory.
pub fn read_file(path: &Path) -> Result<Secret, SecretError> {
    filled(path, text_file::read(path, SECRET_FILE_BYTES_MAX).map_err(|e| failed(path, e))?.trim())
}

/// The same for a credential that goes into a header.
pub(super) fn read_line(path: &Path) -> Result<Secret, SecretError> {
    let is_line = |secret: &Secret| !secret.0.contains(|c: char| c.is_control() && c != '\t');
    Some(read_file(path)?).filter(is_line).ok_or_else(|| SecretError::NotOneLine { path: path.display().to_string() })
}

impl Secret {
    /// The key of a cluster. Only one trailing newline is removed: members of every release must read the same bytes from one file.
    pub fn read_key(path: &Path) -> Result<Secret, SecretError> {
        let bytes = text_file::read_bytes(path, SECRET_FILE_BYTES_MAX).map_err(|e| failed(path, e))?;
        let text = String::from_utf8(bytes).map_err(|_| failed(path, ErrorKind::InvalidData.into()))?;
        let text = text.strip_suffix('\n').unwrap_or(&text);
        filled(path, text.strip_suffix('\r').unwrap_or(text))
    }
}

fn filled(path: &Path, text: &str) -> Result<Secret, SecretError> {
    if text.is_empty() { Err(SecretError::Empty { path: path.display().to_string() }) } else { Ok(Secret::new(text)) }
}

fn failed(path: &Path, source: std::io::Error) -> SecretError {
    let path = path.display().to_string();
    match source.kind() {
        ErrorKind::FileTooLarge => SecretError::TooLarge { path },
        ErrorKind::InvalidData => SecretError::NotText { path },
        _ => SecretError::Read { path, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_shown_as_a_mask() {
        let secret = Secret::new("hunter2");
        assert_eq!(format!("{secret} {secret:?}"), "(secret) (secret)");
        assert_eq!(serde_json::to_string(&secret).ok().as_deref(), Some("\"(secret)\""));
        assert_eq!(secret.expose(), "hunter2");
    }

    #[test]
    fn a_file_form_is_read_again_at_each_use() -> Result<(), Box<dyn std::error::Error>> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("token");
        let source = SecretSource::File(path.clone());
        assert!(source.read().is_err_and(|error| error.to_string().contains("token")));
        std::fs::write(&path, "first\n")?;
        assert_eq!(source.read()?.expose(), "first");
        std::fs::write(&path, "second\r\n")?;
        assert_eq!(source.read()?.expose(), "second");
        for saved in [&b"ab \n"[..], b"ab\n\n", b"\xef\xbb\xbfab", b"\xff\xfea\0b\0\r\0\n\0"] {
            std::fs::write(&path, saved)?;
            assert_eq!(source.read()?.expose(), "ab");
        }
        std::fs::write(&path, "a\nb \n")?;
        assert!(matches!(source.read(), Err(SecretError::NotOneLine { .. })));
        assert_eq!(Secret::read_key(&path)?.expose(), "a\nb ");
        std::fs::write(&path, "\n")?;
        assert!(matches!(source.read(), Err(SecretError::Empty { .. })));
        std::fs::write(&path, vec![b'x'; SECRET_FILE_BYTES_MAX as usize + 1])?;
        assert!(matches!(source.read(), Err(SecretError::TooLarge { .. })));
        Ok(())
    }
}
