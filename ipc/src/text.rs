//! Finds the line ends of a log file. Both sides split bytes by this rule, so that each chunk can be decoded alone.

use serde::{Deserialize, Serialize};

/// The decoding state of a file's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Text {
    /// The file begins with this byte order mark.
    pub mark: Option<Mark>,
    /// The text before this offset was sent as a line, or was skipped on purpose. A newline at the offset does not
    /// end another line, and a gap that ends there is not a loss.
    pub flushed_at: Option<u64>,
    /// A carriage return without a line feed also ends a line.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_cr_line_ends: bool,
}

impl Text {
    /// Whether all fields have their defaults.
    pub fn is_plain(&self) -> bool {
        *self == Text::default()
    }
}

/// A byte order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mark {
    /// `EF BB BF`.
    Utf8,
    /// `FF FE` or `FE FF`.
    Utf16(ByteOrder),
}

impl Mark {
    /// Returns the mark at the start of `bytes`.
    pub fn of(bytes: &[u8]) -> Option<Mark> {
        match bytes {
            [0xef, 0xbb, 0xbf, ..] => Some(Mark::Utf8),
            [0xff, 0xfe, ..] => Some(Mark::Utf16(ByteOrder::Little)),
            [0xfe, 0xff, ..] => Some(Mark::Utf16(ByteOrder::Big)),
            _ => None,
        }
    }
}

/// The byte order of UTF-16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ByteOrder {
    /// The low byte comes first, as on Windows.
    Little,
    Big,
}

impl ByteOrder {
    /// The bytes of a line feed.
    pub fn newline(self) -> [u8; 2] {
        match self {
            ByteOrder::Little => [b'\n', 0],
            ByteOrder::Big => [0, b'\n'],
        }
    }
}

/// Returns the length of the complete lines in `bytes`, which begin at `offset` in their file, or `None` if there is no
/// newline.
pub fn whole_lines(utf16: Option<ByteOrder>, offset: u64, bytes: &[u8]) -> Option<usize> {
    let Some(order) = utf16 else { return bytes.iter().rposition(|b| *b == b'\n').map(|at| at + 1) };
    let misalignment = (offset % 2) as usize;
    let units = bytes.get(misalignment..)?.as_chunks::<2>().0;
    units.iter().rposition(|unit| *unit == order.newline()).map(|at| misalignment + 2 * at + 2)
}

/// Returns the length of the complete lines like [`whole_lines`], for a file with [`Text::has_cr_line_ends`].
pub fn whole_cr_lines(utf16: Option<ByteOrder>, offset: u64, bytes: &[u8]) -> Option<usize> {
    let Some(order) = utf16 else { return bytes.iter().rposition(|b| b"\r\n".contains(b)).map(|at| at + 1) };
    let ends = [order.newline(), order.newline().map(|byte| if byte == b'\n' { b'\r' } else { byte })];
    let misalignment = (offset % 2) as usize;
    let units = bytes.get(misalignment..)?.as_chunks::<2>().0;
    units.iter().rposition(|unit| ends.contains(unit)).map(|at| misalignment + 2 * at + 2)
}

/// Returns `7.log` for `7.log`, `7.log.20260101-101010` and `7.log.20260101-101010.gz`, and `None` for a file that is
/// not a container log.
///
/// The probe selects files by this rule and the gateway labels them by it. The number is a restart count of at most ten
/// digits.
pub fn container_log_base(name: &[u8]) -> Option<&[u8]> {
    let digits = name.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let rest = name[digits..].strip_prefix(b".log")?;
    ((1..=10).contains(&digits) && matches!(rest, [] | [b'.', ..])).then(|| &name[..name.len() - rest.len()])
}
