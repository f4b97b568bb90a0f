//! The *layout* of a record, which says how its bytes are made from its columns.
//!
//! The layout of a message has one step for each field, and then [`END`]:
//!
//! ```text
//! LITERAL                 the whole field is the next item of the rest
//! NUMBER                  a number, from its column
//! NUMBER WIDTH            a text or an ID, from its column
//! NUMBER WIDTH layout     a message
//! NUMBER WIDTH value      the body
//! NUMBER WIDTH attribute  the next entry of a map
//!
//! attribute: LITERAL | WIDTH-OF-KEY WIDTH-OF-VALUE value
//! value:     LITERAL | EMPTY | BOOL | INT | DOUBLE | STRING WIDTH
//! ```
//!
//! A *width* is the size of a length that the sender has padded, and otherwise 0. The *rest* has what no column holds
//! exactly, each item after its length. A layout has no values, so most records of a program share a few layouts.
//!
//! The layout of a line of a file is the number of its labels as a varint, and then the stored form of the line without
//! its time, text, IDs and fields. It is empty if the rest is the whole stored form.

use model::proto::otlp::any_value;
use model::wire::{self, put_varint, varint_len};

pub(super) const END: u8 = 0;
pub(super) const LITERAL: u8 = 0xff;

pub(super) const EMPTY: u8 = 0;
pub(super) const STRING: u8 = wire::len_key(any_value::STRING_VALUE);
pub(super) const BOOL: u8 = wire::varint_key(any_value::BOOL_VALUE);
pub(super) const INT: u8 = wire::varint_key(any_value::INT_VALUE);
pub(super) const DOUBLE: u8 = wire::fixed64_key(any_value::DOUBLE_VALUE);

/// A length-delimited field with a key of one byte.
pub(super) struct Delimited<'a> {
    pub(super) width: u8,
    pub(super) content: &'a [u8],
    pub(super) after: &'a [u8],
}

impl<'a> Delimited<'a> {
    /// Returns `None` unless the message begins with such a field that has this number.
    #[inline]
    pub(super) fn read(message: &'a [u8], number: u32) -> Option<Delimited<'a>> {
        let (key, mut after) = message.split_first()?;
        if *key != wire::len_key(number) {
            return None;
        }
        let content = wire::bytes(&mut after).ok()?;
        Some(Delimited { width: width(message.len() - after.len(), content), content, after })
    }
}

/// Returns the width of the length in a field of this size.
#[inline]
pub(super) fn width(field_bytes: usize, content: &[u8]) -> u8 {
    let width = field_bytes - 1 - content.len();
    if width == 1 || width == varint_len(content.len() as u64) { 0 } else { width as u8 }
}

/// Puts a key and a length before the bytes from `start` on.
pub(super) fn enclose(out: &mut Vec<u8>, start: usize, number: u32, width: u8) {
    let content_end = out.len();
    let length = (content_end - start) as u64;
    out.push(wire::len_key(number));
    put_varint(out, length);
    for _ in varint_len(length)..usize::from(width) {
        let last = out.len() - 1;
        out[last] |= 0x80;
        out.push(0);
    }

    let header_bytes = out.len() - content_end;
    out[start..].rotate_right(header_bytes);
}
