//! Repairs a request, so that one invalid record does not cause the whole batch to be rejected.
//!
//! Invalid UTF-8 becomes U+FFFD, and IDs are converted to OTLP's lengths ([`crate::ids`]). A value is left
//! empty where it is nested too deeply. Records that cannot be decoded and spans without a usable ID are dropped and
//! counted. Other damage outside a record cannot be repaired.

use super::schema::{ANY_VALUE, FieldType, MessageSchema};
use super::{RequestKind, check_message};
use crate::wire::{self, LEN, NESTING_MAX, Value, WireError};

/// Counts what a repair has dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repair {
    pub without_id: u32,
    pub malformed: u32,
    /// The number of values that were left empty, while their records were kept.
    pub omitted_values: u32,
    /// The error of the first malformed record.
    pub first_error: String,
}

impl Repair {
    pub fn add_malformed(&mut self, error: impl std::fmt::Display) {
        if self.malformed == 0 {
            self.first_error = format!("a record cannot be read: {:.200}", error.to_string());
        }
        self.malformed += 1;
    }
}

/// Returns the repaired request, and counts dropped records in `repair`. Returns `None` if the request cannot be
/// repaired or would grow by more than `growth_max` bytes.
pub fn repaired(kind: RequestKind, request: &[u8], growth_max: usize, repair: &mut Repair) -> Option<Vec<u8>> {
    let mut copy =
        Copier { out: Vec::with_capacity(request.len() + 64), max: request.len().saturating_add(growth_max), repair };
    copy.message(request, kind.shape(), NESTING_MAX).ok().map(|_| copy.out)
}

struct Copier<'a> {
    out: Vec<u8>,
    max: usize,
    repair: &'a mut Repair,
}

impl Copier<'_> {
    /// Copies a message. Returns `false` if it lacks a required ID.
    fn message(&mut self, bytes: &[u8], shape: &'static MessageSchema, levels: u32) -> Result<bool, WireError> {
        let mut fields = wire::Fields(bytes);
        let mut ids = 0;
        loop {
            let before = fields.0;
            let start = self.out.len();
            let Some((number, value)) = fields.next().transpose()? else { return Ok(ids & shape.ids == shape.ids) };
            match (shape.fields.get(number as usize), value) {
                (Some(FieldType::Message(inner)), Value::Bytes(content)) => {
                    if self.inner(content, inner, levels.checked_sub(1).ok_or(WireError::Depth)?)? {
                        self.close(number, start)
                    } else {
                        self.out.truncate(start)
                    }
                }
                (Some(FieldType::Text), Value::Bytes(text)) => {
                    self.text(text)?;
                    self.close(number, start);
                }
                (Some(FieldType::Id(length)), Value::Bytes(id)) => {
                    let id = crate::ids::id(id, usize::from(*length));
                    ids |= u32::from(id.iter().any(|byte| *byte != 0)) << number;
                    if !id.is_empty() {
                        wire::put_bytes(&mut self.out, number, &id);
                    }
                }
                _ => self.out.extend_from_slice(&before[..before.len() - fields.0.len()]),
            }
            if self.out.len() > self.max {
                return Err(WireError::Text);
            }
        }
    }

    /// Copies a nested message. Returns `false` if it is a record that must be dropped.
    fn inner(&mut self, bytes: &[u8], shape: &'static MessageSchema, levels: u32) -> Result<bool, WireError> {
        let start = self.out.len();
        match self.message(bytes, shape, levels) {
            Err(WireError::Depth) if std::ptr::eq(shape, &ANY_VALUE) => {
                self.out.truncate(start);
                self.repair.omitted_values += 1;
                return Ok(true);
            }
            copied if !shape.item => return copied,
            Err(error) => self.repair.add_malformed(error.text()),
            Ok(has_ids) => match check_message(shape, &self.out[start..], levels) {
                Ok(_) if has_ids => return Ok(true),
                Ok(_) => self.repair.without_id += 1,
                Err(error) => self.repair.add_malformed(error),
            },
        }
        Ok(false)
    }

    fn text(&mut self, text: &[u8]) -> Result<(), WireError> {
        for chunk in text.utf8_chunks() {
            self.out.extend_from_slice(chunk.valid().as_bytes());
            if !chunk.invalid().is_empty() {
                self.out.extend_from_slice("\u{fffd}".as_bytes());
            }
            if self.out.len() > self.max {
                return Err(WireError::Text);
            }
        }
        Ok(())
    }

    /// Turns the output after `start` into a length-delimited field.
    fn close(&mut self, number: u32, start: usize) {
        let end = self.out.len();
        wire::put_varint(&mut self.out, u64::from(number << 3 | u32::from(LEN)));
        wire::put_varint(&mut self.out, (end - start) as u64);
        let header = self.out.len() - end;
        self.out[start..].rotate_right(header);
    }
}
