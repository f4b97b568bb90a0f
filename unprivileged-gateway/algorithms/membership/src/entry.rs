//! A member as it is gossiped: its liveness and its record.

use std::net::SocketAddr;

use foca::Member;

use crate::bytes::{Put, Reader};
use crate::id::Id;
use crate::member::{MemberInfo, MemberState, NAME_BYTES_MAX};
use crate::ring::Name;

/// A [`MemberInfo`] without the identity, and with the time at which it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberRecord {
    /// The Lamport time. Of two records of one session, the later one wins.
    pub(crate) time: u64,
    pub(crate) state: MemberState,
    pub(crate) http: SocketAddr,
    pub(crate) hand_over: u16,
    pub(crate) config_hash: u64,
    pub(crate) name: Name,
}

impl MemberRecord {
    /// Creates a record. A name that is too long is truncated at a character boundary.
    pub(crate) fn new(info: &MemberInfo) -> MemberRecord {
        let cut = (0..=NAME_BYTES_MAX.min(info.name.len())).rev().find(|at| info.name.is_char_boundary(*at));
        MemberRecord {
            time: 1,
            state: info.state,
            http: info.http,
            hand_over: info.hand_over,
            config_hash: info.config_hash,
            name: info.name[..cut.unwrap_or(0)].into(),
        }
    }

    pub(crate) fn info(&self, id: Id) -> MemberInfo {
        MemberInfo {
            name: self.name.clone(),
            addr: id.addr,
            http: self.http,
            hand_over: self.hand_over,
            state: self.state,
            incarnation: id.start,
            config_hash: self.config_hash,
        }
    }

    fn read(r: &mut Reader<'_>) -> Option<MemberRecord> {
        Some(MemberRecord {
            time: r.u64()?,
            state: match r.u8()? {
                0 => MemberState::Viewer,
                1 => MemberState::Participant,
                2 => MemberState::Terminating,
                _ => return None,
            },
            http: r.addr()?,
            hand_over: r.u16()?,
            config_hash: r.u64()?,
            name: r.text(NAME_BYTES_MAX)?.into(),
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.bytes(&self.time.to_le_bytes());
        out.bytes(&[self.state as u8]);
        out.addr(self.http);
        out.bytes(&self.hand_over.to_le_bytes());
        out.bytes(&self.config_hash.to_le_bytes());
        out.bytes(&[self.name.len() as u8]);
        out.bytes(self.name.as_bytes());
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) member: Member<Id>,
    /// The record, or `None` if the member is dead or its record has not arrived.
    pub(crate) info: Option<MemberRecord>,
}

impl Entry {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        write_member(&self.member, out);
        out.bytes(&[u8::from(self.info.is_some())]);
        if let Some(info) = &self.info {
            info.write(out);
        }
    }

    /// Reads entries until the end of the input. Returns `None` if any of them is invalid.
    pub(crate) fn read_all(mut r: Reader<'_>) -> Option<Vec<Entry>> {
        let mut all = Vec::new();
        while !r.is_empty() {
            let member = read_member(&mut r)?;
            let info = match r.u8()? {
                0 => None,
                1 => Some(MemberRecord::read(&mut r)?),
                _ => return None,
            };
            all.push(Entry { member, info });
        }
        Some(all)
    }
}

pub(crate) fn write_member(member: &Member<Id>, out: &mut Vec<u8>) {
    member.id().write(out);
    out.bytes(&member.incarnation().to_le_bytes());
    out.bytes(&[match member.state() {
        foca::State::Alive => 0,
        foca::State::Suspect => 1,
        foca::State::Down => 2,
    }]);
}

pub(crate) fn read_member(r: &mut Reader<'_>) -> Option<Member<Id>> {
    let id = Id::read(r)?;
    let incarnation = r.u16()?;
    let state = match r.u8()? {
        0 => foca::State::Alive,
        1 => foca::State::Suspect,
        2 => foca::State::Down,
        _ => return None,
    };
    Some(Member::new(id, incarnation, state))
}
