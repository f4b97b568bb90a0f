//! User frames and the records that name them. The strings come from the sampled process and are untrusted.

use crate::page::{PAGE_BYTES, TEXT_BYTES};
use crate::word;

pub(crate) const LANGUAGE_SHIFT: usize = 60;
pub(crate) const BOUNDARY_SHIFT: usize = 59;
pub(crate) const METHOD_SHIFT: usize = 58;
pub(crate) const METHOD_ROW_BITS: usize = 22;

/// The language of a frame (`enum language`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Python = 1,
    Java = 2,
    JavaScript = 3,
    Php = 4,
    Ruby = 5,
    DotNet = 6,
}

impl Language {
    pub fn from_number(number: u64) -> Option<Language> {
        [Language::Python, Language::Java, Language::JavaScript, Language::Php, Language::Ruby, Language::DotNet]
            .into_iter()
            .find(|language| *language as u64 == number)
    }
}

/// A decoded frame of a user stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UserFrame {
    /// The language, or `None` for a native frame.
    pub language: Option<Language>,
    /// A native address, or [`SymbolRecord::frame`].
    pub value: u64,
    /// Whether this is a native frame of an interpreter loop, or the outermost interpreted frame that such a frame
    /// executes.
    pub is_boundary: bool,
}

/// A .NET method, as a row in the metadata of its assembly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DotNetMethod {
    /// A run-time address at which the assembly's file is mapped.
    pub assembly: u64,
    /// The number of the row in the table MethodDef, from 1 on.
    pub row: u32,
}

impl UserFrame {
    /// Returns the method of a .NET frame, unless that has a symbol instead.
    pub fn dotnet_method(&self) -> Option<DotNetMethod> {
        let is_method = self.language == Some(Language::DotNet) && self.value >> METHOD_SHIFT & 1 == 1;
        let value = self.value & ((1 << METHOD_SHIFT) - 1);
        let assembly = (value >> METHOD_ROW_BITS) * PAGE_BYTES as u64;
        is_method.then_some(DotNetMethod { assembly, row: value as u32 & ((1 << METHOD_ROW_BITS) - 1) })
    }
}

impl From<u64> for UserFrame {
    fn from(word: u64) -> UserFrame {
        let boundary = 1 << BOUNDARY_SHIFT;
        UserFrame {
            language: Language::from_number(word >> LANGUAGE_SHIFT),
            value: word & !boundary,
            is_boundary: word & boundary != 0,
        }
    }
}

/// The name and source position of a frame (`struct symbol`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SymbolRecord {
    /// A kernel address, or [`UserFrame::value`].
    pub frame: u64,
    pub name: String,
    pub class: String,
    pub file: String,
    pub line: u32,
}

impl SymbolRecord {
    /// Returns `None` if the record is a sample or is malformed.
    pub fn parse(record: &[u8]) -> Option<SymbolRecord> {
        let record = record.strip_prefix(&[0; 4])?;
        let nth = |n: usize| text(record.get(12 + n * (8 + TEXT_BYTES)..)?);
        Some(SymbolRecord {
            line: u32::from_ne_bytes(word(record, 0)?),
            frame: u64::from_ne_bytes(word(record, 4)?),
            name: nth(0)?,
            class: nth(1)?,
            file: nth(2)?,
        })
    }
}

/// Decodes a `struct text` up to its first NUL. Invalid and control characters are replaced.
fn text(bytes: &[u8]) -> Option<String> {
    const INVALID: char = char::REPLACEMENT_CHARACTER;
    let data = bytes.get(8..8 + TEXT_BYTES)?.get(..u32::from_ne_bytes(word(bytes, 0)?) as usize)?;
    let decoded: String = match u32::from_ne_bytes(word(bytes, 4)?) {
        1 => data.iter().map(|byte| char::from(*byte)).collect(),
        2 => char::decode_utf16(data.as_chunks().0.iter().map(|unit| u16::from_ne_bytes(*unit)))
            .map(|c| c.unwrap_or(INVALID))
            .collect(),
        4 => {
            data.as_chunks().0.iter().map(|unit| char::from_u32(u32::from_ne_bytes(*unit)).unwrap_or(INVALID)).collect()
        }
        _ => String::from_utf8_lossy(data).into_owned(),
    };
    Some(decoded.chars().take_while(|c| *c != '\0').map(|c| if c.is_control() { INVALID } else { c }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_decoded_by_their_encoding_and_never_beyond_their_field() {
        let decoded = |encoding: u32, data: &[u8]| {
            text(&[&(data.len() as u32).to_ne_bytes(), &encoding.to_ne_bytes(), data, &[b'x'; TEXT_BYTES]].concat())
        };
        assert_eq!(decoded(0, b"a\x1b\xff\0rest").unwrap(), "a\u{fffd}\u{fffd}");
        assert_eq!(decoded(1, b"gr\xf6\xdfe").unwrap(), "größe");
        assert_eq!(decoded(2, b"\xe5\x65\x3d\xd8").unwrap(), "日\u{fffd}");
        assert_eq!(decoded(4, b"\x00\xf6\x01\x00").unwrap(), "😀");
        assert_eq!(decoded(0, &[b'a'; TEXT_BYTES + 1]), None);
    }
}
