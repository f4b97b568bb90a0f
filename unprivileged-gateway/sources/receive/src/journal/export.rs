//! Reads systemd's journal export format with bounded memory, however large a field is and however often it is
//! repeated.
//!
//! A field is `NAME=value\n`, or `NAME\n`, a length of 64 bits, that many bytes and `\n`. An empty line ends an entry.

use logs::loki::CUT_MARKER;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Read};

/// The maximum size of the message and of any other field. The rest is replaced by a marker.
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 20;
const FIELD_BYTES_MAX: usize = 4096;
/// The journal's limit of 64 bytes, plus the separator after the name.
const NAME_BYTES_MAX: u64 = 65;

/// The maximum number of fields of an entry that are kept although they are not named.
const UNNAMED_MAX: usize = 128;

/// The fields to read.
#[derive(Clone, Debug, Default)]
pub(super) struct Wanted {
    pub(super) named: BTreeSet<String>,
    pub(super) has_all: bool,
}

/// Field values by name. The values of a repeated field are joined by newlines.
pub(super) type Fields = BTreeMap<String, Vec<u8>>;

/// Reads the `wanted` fields of the next entry. Fails if the input ends within the entry.
pub(super) fn next_entry(input: &mut impl BufRead, wanted: &Wanted) -> io::Result<Fields> {
    let mut fields = Fields::new();
    loop {
        // This reads the name and its separator. For a text field, it may also read some or all of the value.
        let mut head = Vec::new();
        input.take(NAME_BYTES_MAX).read_until(b'\n', &mut head)?;
        let separator_at =
            head.iter().position(|byte| matches!(byte, b'=' | b'\n')).ok_or(io::ErrorKind::UnexpectedEof)?;
        let name = &head[..separator_at];
        let mut value = head[separator_at + 1..].to_vec();

        let max = if name == b"MESSAGE" { MESSAGE_BYTES_MAX } else { FIELD_BYTES_MAX };
        // One byte more than allowed shows that a value is too long.
        let read_max = max as u64 + 1;
        match head[separator_at] {
            b'\n' if name.is_empty() => return Ok(fields),
            b'\n' => read_binary(input, &mut value, read_max)?,
            _ => read_text(input, &mut value, read_max)?,
        }

        let Ok(name) = str::from_utf8(name) else { continue };
        let is_wanted = wanted.named.contains(name) || (wanted.has_all && fields.len() < UNNAMED_MAX);
        if !is_wanted {
            continue;
        }
        add_value(&mut fields, name, value, max);
    }
}

/// Adds a value after any earlier ones of its field, and truncates the field to `max` bytes.
fn add_value(fields: &mut Fields, name: &str, mut value: Vec<u8>, max: usize) {
    let kept = fields.entry(name.to_owned()).and_modify(|kept| kept.push(b'\n')).or_default();
    kept.append(&mut value);
    if kept.len() > max {
        kept.truncate(max - CUT_MARKER.len());
        kept.extend_from_slice(CUT_MARKER);
    }
}

/// Appends at most `max` more bytes of the line to `value`, and skips the rest of the line.
fn read_text(input: &mut impl BufRead, value: &mut Vec<u8>, max: u64) -> io::Result<()> {
    if !value.ends_with(b"\n") {
        input.take(max).read_until(b'\n', value)?;
    }
    if value.pop_if(|last| *last == b'\n').is_none() {
        input.skip_until(b'\n')?;
    }
    Ok(())
}

fn read_binary(input: &mut impl BufRead, value: &mut Vec<u8>, max: u64) -> io::Result<()> {
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let mut field = input.take(u64::from_le_bytes(length));
    field.by_ref().take(max).read_to_end(value)?;
    io::copy(&mut field, &mut io::sink())?;
    input.read_exact(&mut [0])
}
