//! Secrets of the configuration.
//!
//! A [`Secret`] prints and serialises as `(secret)`. Only [`Secret::expose`] returns its text, so every use is easy to
//! find. A secret in a file is read when it is used, so a rotated credential needs no restart. Limitation: the text is
//! in ordinary memory, so a core dump of this process contains it.

use crate::text_file;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The replacement of a masked secret.
pub const MASK: &str = "(secret)";

/// The maximum size of a credential file. A larger file means that the path is wrong.
pub const SECRET_FILE_BYTES_MAX: u64 = 64 * 1024;

/// A string that is never shown. It compares by content, so a changed credential is a changed configuration.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// Returns the text, for code that sends or compares it.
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

/// The source of a secret: the configuration itself, which causes a warning, or a file that is read at each use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    Inline(Secret),
    File(PathBuf),
}

impl SecretSource {
    /// Returns the current value. A file is read each time, and surrounding white space is removed.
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

/// The value of a header, as a string or as the file that contains it.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum SourceForm {
    Text(Secret),
    File(FileForm),
}

/// A header value that is read from a file.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct FileForm {
    /// The file that contains the value. It is read at each use.
    #[schemars(with = "crate::unit::PathText")]
    file: PathBuf,
}

/// A credential could not be read. No request is sent without it.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot read the credential file {path}: {source}; check that it exists and that this user may read it")]
    Read { path: String, source: std::io::Error },
    #[error("the credential file {path} is larger than {SECRET_FILE_BYTES_MAX} bytes; check the path")]
    TooLarge { path: String },
    #[error("the credential file {path} is not UTF-8 text; it must contain a single line of text")]
    NotText { path: String },
    #[error("the credential file {path} has several lines or a control character; it must contain only the credential")]
    NotOneLine { path: String },
    #[error("the credential file {path} is empty; write the credential into it")]
    Empty { path: String },
}

/// Reads one credential. The size is limited, so that a path to a device or a log file cannot exhaust memory.
pub fn read_file(path: &Path) -> Result<Secret, SecretError> {
    non_empty(path, text_file::read(path, SECRET_FILE_BYTES_MAX).map_err(|e| read_error(path, e))?.trim())
}

/// Reads a credential for a header, which must be a single line.
pub(super) fn read_line(path: &Path) -> Result<Secret, SecretError> {
    let is_line = |secret: &Secret| !secret.0.contains(|c: char| c.is_control() && c != '\t');
    Some(read_file(path)?).filter(is_line).ok_or_else(|| SecretError::NotOneLine { path: path.display().to_string() })
}

impl Secret {
    /// Reads the key of a cluster. Only one trailing newline is removed, because members of every release must read the
    /// same bytes from a file.
    pub fn read_key(path: &Path) -> Result<Secret, SecretError> {
        let bytes = text_file::read_bytes(path, SECRET_FILE_BYTES_MAX).map_err(|e| read_error(path, e))?;
        let text = String::from_utf8(bytes).map_err(|_| read_error(path, ErrorKind::InvalidData.into()))?;
        let text = text.strip_suffix('\n').unwrap_or(&text);
        non_empty(path, text.strip_suffix('\r').unwrap_or(text))
    }
}

fn non_empty(path: &Path, text: &str) -> Result<Secret, SecretError> {
    if text.is_empty() { Err(SecretError::Empty { path: path.display().to_string() }) } else { Ok(Secret::new(text)) }
}

fn read_error(path: &Path, source: std::io::Error) -> SecretError {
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
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("token");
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
