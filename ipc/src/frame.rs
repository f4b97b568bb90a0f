//! Encodes and decodes frames. A frame consists of a fixed-size header, a small message and bulk data.
//!
//! [`Decoder`] checks the header's lengths against their limits before it allocates. It does no I/O, so blocking and
//! asynchronous clients share it. There is no checksum: both ends are on one machine.
//!
//! ```text
//! 0        4     5        6      8            12         16     24
//! | "BKD1" | kind | version | 0    | control len | bulk len | seq  | control (MessagePack map) | bulk (raw bytes)
//! ```

use crate::message::{Closed, Hello, LogBytes, Message, Opened, Stacks, Status};
use crate::{StreamId, VERSION};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::io::{self, Write};

pub(crate) const MAGIC: [u8; 4] = *b"BKD1";
pub const HEADER_BYTES: usize = 24;
/// The maximum size of a control part.
pub const CONTROL_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of the bulk data of [`LogBytes`].
pub const LOG_BULK_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of the bulk data of [`Stacks`].
pub const STACKS_BULK_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum nesting depth of maps and lists in a control part.
pub const CONTROL_DEPTH_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The sequence number within the stream, starting at 1. It is 0 for unnumbered kinds.
    pub seq: u64,
    /// The control part.
    pub message: Message,
    /// The raw bytes after the control part.
    pub bulk: Vec<u8>,
}

/// A decoding error. The rest of the connection cannot be decoded after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The first four bytes are not [`MAGIC`].
    Magic([u8; 4]),
    /// The protocol version differs from [`VERSION`].
    Version(u8),
    /// The message kind is unknown.
    Kind(u8),
    /// The two reserved bytes are not zero.
    Reserved(u16),
    /// A length exceeds its limit.
    Length { what: &'static str, len: u64, max: u64 },
    /// A numbered kind has no sequence number, or an unnumbered kind has one.
    Seq { kind: u8, seq: u64 },
    /// The control part cannot be decoded.
    Control { kind: u8, why: String },
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::Magic(m) => {
                write!(f, "frame starts with {m:02x?} instead of \"BKD1\"; this is not the probe socket")
            }
            Malformed::Version(v) => {
                write!(
                    f,
                    "frame has protocol version {v}, but only {VERSION} is supported; upgrade the probe and the \
                     gateway together"
                )
            }
            Malformed::Kind(k) => write!(f, "frame has unknown kind {k}"),
            Malformed::Reserved(r) => write!(f, "the reserved field of a frame is {r:#06x}; expected 0"),
            Malformed::Length { what, len, max } => {
                write!(f, "the {what} length of a frame is {len}; the maximum is {max}")
            }
            Malformed::Seq { kind, seq } => write!(f, "frame of kind {kind} has invalid sequence number {seq}"),
            Malformed::Control { kind, why } => write!(f, "invalid control part in a frame of kind {kind}: {why}"),
        }
    }
}

impl std::error::Error for Malformed {}

/// A control part or bulk data exceeds its limit, so the receiver would reject the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLarge {
    /// The part that is too large: `control` or `bulk`.
    pub what: &'static str,
    /// The actual size in bytes.
    pub len: usize,
    /// The maximum size in bytes.
    pub max: usize,
}

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} length of a frame is {}; the maximum is {}", self.what, self.len, self.max)
    }
}

impl std::error::Error for TooLarge {}

impl From<TooLarge> for io::Error {
    fn from(e: TooLarge) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidInput, e)
    }
}

/// Returns the maximum size of a kind's bulk data, or `None` for an unknown kind.
fn bulk_max(kind: u8) -> Option<usize> {
    match kind {
        1 | 2 | 4 | 6 => Some(0),
        3 => Some(LOG_BULK_BYTES_MAX),
        5 => Some(STACKS_BULK_BYTES_MAX),
        _ => None,
    }
}

fn stream_of(kind: u8) -> Option<StreamId> {
    match kind {
        3 => Some(StreamId::Logs),
        5 => Some(StreamId::Profiles),
        _ => None,
    }
}

#[derive(Clone, Copy, Debug)]
struct Header {
    kind: u8,
    control: usize,
    bulk: usize,
    seq: u64,
}

impl Header {
    fn parse(b: &[u8; HEADER_BYTES]) -> Result<Header, Malformed> {
        let word = |at: usize| u32::from_le_bytes([b[at], b[at + 1], b[at + 2], b[at + 3]]);
        let magic = [b[0], b[1], b[2], b[3]];
        if magic != MAGIC {
            return Err(Malformed::Magic(magic));
        }
        let kind = b[4];
        let version = b[5];
        if version != VERSION {
            return Err(Malformed::Version(version));
        }
        let zero = u16::from_le_bytes([b[6], b[7]]);
        if zero != 0 {
            return Err(Malformed::Reserved(zero));
        }
        let bulk_max = bulk_max(kind).ok_or(Malformed::Kind(kind))?;
        let control = check_length("control", word(8), CONTROL_BYTES_MAX)?;
        let bulk = check_length("bulk", word(12), bulk_max)?;
        let seq = u64::from(word(16)) | u64::from(word(20)) << 32;
        if stream_of(kind).is_some() != (seq != 0) {
            return Err(Malformed::Seq { kind, seq });
        }
        Ok(Header { kind, control, bulk, seq })
    }
}

fn check_length(what: &'static str, len: u32, max: usize) -> Result<usize, Malformed> {
    let len = len as usize;
    if len > max { Err(Malformed::Length { what, len: len as u64, max: max as u64 }) } else { Ok(len) }
}

/// Encodes the header and control part of a frame. The caller writes `bulk_len` bytes of bulk data after them.
pub fn encode_head(seq: u64, message: &Message, bulk_len: usize) -> Result<Vec<u8>, TooLarge> {
    let kind = message.kind();
    let bulk_max = bulk_max(kind).unwrap_or(0);
    if bulk_len > bulk_max {
        return Err(TooLarge { what: "bulk", len: bulk_len, max: bulk_max });
    }
    let mut out = vec![0; HEADER_BYTES];
    match message {
        Message::Hello(m) => encode_control(&mut out, m),
        Message::Opened(m) => encode_control(&mut out, m),
        Message::LogBytes(m) => encode_control(&mut out, m),
        Message::Closed(m) => encode_control(&mut out, m),
        Message::Stacks(m) => encode_control(&mut out, m),
        Message::Status(m) => encode_control(&mut out, m.as_ref()),
    }
    let control = out.len() - HEADER_BYTES;
    if control > CONTROL_BYTES_MAX {
        return Err(TooLarge { what: "control", len: control, max: CONTROL_BYTES_MAX });
    }
    out[..4].copy_from_slice(&MAGIC);
    out[4] = kind;
    out[5] = VERSION;
    // Both lengths were just checked against limits far below u32::MAX.
    out[8..12].copy_from_slice(&(control as u32).to_le_bytes());
    out[12..16].copy_from_slice(&(bulk_len as u32).to_le_bytes());
    out[16..24].copy_from_slice(&seq.to_le_bytes());
    Ok(out)
}

fn encode_control<T: Serialize>(out: &mut Vec<u8>, message: &T) {
    // Serialising plain fields into memory cannot fail.
    let mut serializer = rmp_serde::Serializer::new(out).with_struct_map();
    let result = message.serialize(&mut serializer);
    debug_assert!(result.is_ok(), "{result:?}");
}

/// Writes a whole frame to a blocking writer.
pub fn write_frame(to: &mut impl Write, seq: u64, message: &Message, bulk: &[u8]) -> io::Result<()> {
    let head = encode_head(seq, message, bulk.len())?;
    to.write_all(&head)?;
    to.write_all(bulk)
}

fn decode_control<T: DeserializeOwned>(kind: u8, control: &[u8]) -> Result<T, Malformed> {
    let invalid = |why: String| Malformed::Control { kind, why };
    // Only a map is accepted: serde would also read a struct from a list, by position.
    if !matches!(control.first(), Some(0x80..=0x8f | 0xde | 0xdf)) {
        return Err(invalid("expected a MessagePack map".into()));
    }
    let mut rest = control;
    let mut deserializer = rmp_serde::Deserializer::new(&mut rest);
    deserializer.set_max_depth(CONTROL_DEPTH_MAX);
    let value = T::deserialize(&mut deserializer).map_err(|e| invalid(e.to_string()))?;
    if !rest.is_empty() {
        return Err(invalid(format!("trailing data of length {}", rest.len())));
    }
    Ok(value)
}

fn message(kind: u8, control: &[u8]) -> Result<Message, Malformed> {
    Ok(match kind {
        1 => Message::Hello(decode_control::<Hello>(kind, control)?),
        2 => Message::Opened(decode_control::<Opened>(kind, control)?),
        3 => Message::LogBytes(decode_control::<LogBytes>(kind, control)?),
        4 => Message::Closed(decode_control::<Closed>(kind, control)?),
        5 => Message::Stacks(decode_control::<Stacks>(kind, control)?),
        6 => Message::Status(Box::new(decode_control::<Status>(kind, control)?)),
        other => return Err(Malformed::Kind(other)),
    })
}

/// Splits a byte stream into frames. The input may arrive in chunks of any size.
///
/// The decoder buffers at most one control part and one bulk part, and allocates them only after it has validated the
/// header. An error is permanent, because nothing after an invalid frame can be decoded.
#[derive(Debug, Default)]
pub struct Decoder {
    head: [u8; HEADER_BYTES],
    head_len: usize,
    header: Option<Header>,
    control: Vec<u8>,
    bulk: Vec<u8>,
    error: Option<Malformed>,
}

impl Decoder {
    pub fn new() -> Decoder {
        Decoder::default()
    }

    /// Whether the decoder is between two frames, where the stream may end.
    pub fn at_boundary(&self) -> bool {
        self.head_len == 0 && self.header.is_none()
    }

    /// Consumes `input` until a frame is complete or the input is empty. Call it repeatedly while it returns `Some`.
    pub fn feed(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, Malformed> {
        if let Some(e) = &self.error {
            return Err(e.clone());
        }
        self.step(input).inspect_err(|e| self.error = Some(e.clone()))
    }

    fn step(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, Malformed> {
        let header = match self.header {
            Some(h) => h,
            None => {
                let (chunk, remainder) = input.split_at(input.len().min(HEADER_BYTES - self.head_len));
                self.head[self.head_len..self.head_len + chunk.len()].copy_from_slice(chunk);
                self.head_len += chunk.len();
                *input = remainder;
                if self.head_len < HEADER_BYTES {
                    return Ok(None);
                }
                let header = Header::parse(&self.head)?;
                self.control = Vec::with_capacity(header.control);
                self.bulk = Vec::with_capacity(header.bulk);
                *self.header.insert(header)
            }
        };
        fill(&mut self.control, header.control, input);
        if self.control.len() < header.control {
            return Ok(None);
        }
        fill(&mut self.bulk, header.bulk, input);
        if self.bulk.len() < header.bulk {
            return Ok(None);
        }
        let message = message(header.kind, &self.control)?;
        self.header = None;
        self.head_len = 0;
        self.control = Vec::new();
        Ok(Some(Frame { seq: header.seq, message, bulk: std::mem::take(&mut self.bulk) }))
    }
}

fn fill(to: &mut Vec<u8>, target_len: usize, input: &mut &[u8]) {
    let (chunk, remainder) = input.split_at(input.len().min(target_len - to.len()));
    to.extend_from_slice(chunk);
    *input = remainder;
}
