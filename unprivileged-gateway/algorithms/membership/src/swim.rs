//! Encodes the failure detector's messages; the detector itself is `foca`.
//!
//! The envelope already names sender and receiver, so a packet carries only their incarnations. A probe thus needs 12
//! bytes instead of 50.

use std::fmt;

use bytes::{Buf, BufMut};
use foca::{Header, Member, Message};

use crate::bytes::{Put, Reader};
use crate::entry::{read_member, write_member};
use crate::id::Id;

/// One message of the failure detector with its piggybacked updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Swim {
    pub(crate) header: Header<Id>,
    pub(crate) updates: Vec<Member<Id>>,
}

impl Swim {
    /// Encodes the body of a packet.
    pub(crate) fn pack(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        out.u48(self.header.src.start);
        out.bytes(&[self.header.dst.start as u8]);
        out.bytes(&self.header.src_incarnation.to_le_bytes());
        write_message(&self.header.message, &mut out);
        for update in &self.updates {
            write_member(update, &mut out);
        }
        out
    }

    /// Decodes the body of a packet. `from` is the owner of the envelope's session, and `me` is this node's current
    /// identity.
    pub(crate) fn unpack(body: &[u8], from: Id, me: Id) -> Option<Swim> {
        let mut r = Reader(body);
        let src = Id { start: r.u48()?, ..from };
        // A message for an earlier incarnation must not terminate this one.
        let dst = if r.u8()? == me.start as u8 { me } else { Id { start: me.start.wrapping_sub(1), ..me } };
        let header = Header { src, src_incarnation: r.u16()?, dst, message: read_message(&mut r)? };
        let mut updates = Vec::new();
        while !r.is_empty() {
            updates.push(read_member(&mut r)?);
        }
        Some(Swim { header, updates })
    }

    pub(crate) fn to_foca(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        write_header(&self.header, &mut out);
        if carries_updates(&self.header.message) {
            // `foca` expects a big-endian count.
            out.bytes(&(self.updates.len() as u16).to_be_bytes());
            for update in &self.updates {
                write_member(update, &mut out);
            }
        }
        out
    }

    pub(crate) fn of_foca(data: &[u8]) -> Option<Swim> {
        let mut r = Reader(data);
        let header = read_header(&mut r)?;
        let mut updates = Vec::new();
        if !r.is_empty() {
            let count = u16::from_be_bytes(r.take(2)?.try_into().ok()?);
            for _ in 0..count {
                updates.push(read_member(&mut r)?);
            }
        }
        Some(Swim { header, updates })
    }
}

fn carries_updates(message: &Message<Id>) -> bool {
    !matches!(message, Message::Announce | Message::TurnUndead | Message::Broadcast)
}

fn write_header(header: &Header<Id>, out: &mut Vec<u8>) {
    header.src.write(out);
    out.bytes(&header.src_incarnation.to_le_bytes());
    header.dst.write(out);
    write_message(&header.message, out);
}

fn read_header(r: &mut Reader<'_>) -> Option<Header<Id>> {
    Some(Header { src: Id::read(r)?, src_incarnation: r.u16()?, dst: Id::read(r)?, message: read_message(r)? })
}

fn write_message(message: &Message<Id>, out: &mut Vec<u8>) {
    let (tag, number, third) = match *message {
        Message::Ping(n) => (1, Some(n), None),
        Message::Ack(n) => (2, Some(n), None),
        Message::PingReq { target, probe_number } => (3, Some(probe_number), Some(target)),
        Message::IndirectPing { origin, probe_number } => (4, Some(probe_number), Some(origin)),
        Message::IndirectAck { target, probe_number } => (5, Some(probe_number), Some(target)),
        Message::ForwardedAck { origin, probe_number } => (6, Some(probe_number), Some(origin)),
        Message::Announce => (7, None, None),
        Message::Feed => (8, None, None),
        Message::Gossip => (9, None, None),
        Message::Broadcast => (10, None, None),
        Message::TurnUndead => (11, None, None),
    };
    out.push(tag);
    out.extend(number);
    if let Some(id) = third {
        id.write(out);
    }
}

fn read_message(r: &mut Reader<'_>) -> Option<Message<Id>> {
    Some(match r.u8()? {
        1 => Message::Ping(r.u8()?),
        2 => Message::Ack(r.u8()?),
        3 => Message::PingReq { probe_number: r.u8()?, target: Id::read(r)? },
        4 => Message::IndirectPing { probe_number: r.u8()?, origin: Id::read(r)? },
        5 => Message::IndirectAck { probe_number: r.u8()?, target: Id::read(r)? },
        6 => Message::ForwardedAck { probe_number: r.u8()?, origin: Id::read(r)? },
        7 => Message::Announce,
        8 => Message::Feed,
        9 => Message::Gossip,
        10 => Message::Broadcast,
        11 => Message::TurnUndead,
        _ => return None,
    })
}

/// The codec for `foca`'s messages.
pub(crate) struct Codec;

/// The bytes are invalid, or the buffer is too small.
#[derive(Debug)]
pub(crate) struct CodecError;

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the failure detector's message is invalid, or the buffer is too small")
    }
}

impl std::error::Error for CodecError {}

impl foca::Codec<Id> for Codec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<Id>, buf: impl BufMut) -> Result<(), CodecError> {
        encode(buf, |out| write_header(header, out))
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<Id>, CodecError> {
        decode(buf, read_header)
    }

    fn encode_member(&mut self, member: &Member<Id>, buf: impl BufMut) -> Result<(), CodecError> {
        encode(buf, |out| write_member(member, out))
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<Id>, CodecError> {
        decode(buf, read_member)
    }
}

fn encode(mut buf: impl BufMut, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), CodecError> {
    let mut out = Vec::with_capacity(80);
    write(&mut out);
    if buf.remaining_mut() < out.len() {
        return Err(CodecError);
    }
    buf.put_slice(&out);
    Ok(())
}

fn decode<T>(mut buf: impl Buf, read: impl FnOnce(&mut Reader<'_>) -> Option<T>) -> Result<T, CodecError> {
    let mut r = Reader(buf.chunk());
    let before = r.0.len();
    let value = read(&mut r).ok_or(CodecError)?;
    let taken = before - r.0.len();
    buf.advance(taken);
    Ok(value)
}
