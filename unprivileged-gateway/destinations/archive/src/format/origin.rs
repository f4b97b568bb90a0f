//! The *origin* of a record: all that its frame says about it, except for the record itself and its time of receipt.
//!
//! It is stored as a protobuf message whose fields are those of [`Origin`], numbered from 1.

use model::envelope::{self, FrameKind, IntakeMetadata};
use model::wire::{Fields, Value, WireError, put_bytes};
use std::net::SocketAddr;

/// The fields of a message before its first child, and the others.
pub(super) type Surrounding<'a> = [&'a [u8]; 2];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Origin<'a> {
    /// The envelope of the frame.
    pub(super) header: &'a [u8],
    /// The attributes that the gateway adds to the resource.
    pub(super) enrichment: &'a [u8],
    /// The `ResourceLogs` or `ResourceSpans` without its scopes.
    pub(super) resource: Surrounding<'a>,
    /// The `ScopeLogs` or `ScopeSpans` without its records.
    pub(super) scope: Surrounding<'a>,
    /// These two are not read. They keep the records apart whose shared columns differ.
    pub(super) tenant: &'a [u8],
    pub(super) stream: &'a [u8],
}

impl<'a> Origin<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Origin { header, enrichment, resource, scope, tenant, stream } = *self;
        let parts = [header, enrichment, resource[0], resource[1], scope[0], scope[1], tenant, stream];
        let mut out = Vec::with_capacity(parts.iter().map(|part| part.len() + 4).sum());
        for (number, part) in (1..).zip(parts).filter(|(_, part)| !part.is_empty()) {
            put_bytes(&mut out, number, part);
        }
        out
    }

    pub(super) fn decode(encoded: &'a [u8]) -> Option<Origin<'a>> {
        let mut parts: [&[u8]; 8] = Default::default();
        for field in Fields(encoded) {
            let (number, Value::Bytes(part)) = field.ok()? else { return None };
            *parts.get_mut(number as usize - 1)? = part;
        }
        let [header, enrichment, resource, after_resource, scope, after_scope, tenant, stream] = parts;
        let (resource, scope) = ([resource, after_resource], [scope, after_scope]);
        Some(Origin { header, enrichment, resource, scope, tenant, stream })
    }
}

/// Returns the envelope without what differs from frame to frame, and what concerns only this gateway's WAL.
pub(super) fn header(kind: FrameKind, stored: IntakeMetadata) -> Vec<u8> {
    let IntakeMetadata { peer, enrichment, promoted, labels, file, source, tenant, missing, disputed, hidden, .. } =
        stored;
    let peer = peer.parse::<SocketAddr>().map_or(peer, |address| SocketAddr::new(address.ip(), 0).to_string());
    let file = file.map(|file| envelope::FileRef { offset: 0, end: None, len: None, ..file });
    // Without a mark, the gateway that reads the record would assume the stages of its own directory.
    let hidden = Some(hidden.unwrap_or_default());

    let kept = IntakeMetadata {
        peer,
        enrichment,
        promoted,
        labels,
        file,
        source,
        tenant,
        missing,
        disputed,
        hidden,
        ..IntakeMetadata::default()
    };
    envelope::header(kind, &kept)
}

/// A message with a repeated field of children.
pub(super) struct Parent<'a> {
    pub(super) before: &'a [u8],
    pub(super) after: Vec<u8>,
    /// The message from its first child on.
    children: &'a [u8],
    number: u32,
    pub(super) count: u64,
}

impl<'a> Parent<'a> {
    pub(super) fn read(message: &'a [u8], number: u32) -> Result<Parent<'a>, WireError> {
        let mut parent = Parent { before: message, after: Vec::new(), children: &[], number, count: 0 };
        let mut fields = Fields(message);
        loop {
            let from_here = fields.0;
            let Some(field) = fields.next().transpose()? else { return Ok(parent) };
            if matches!(field, (found, Value::Bytes(_)) if found == number) {
                if parent.count == 0 {
                    (parent.before, parent.children) = message.split_at(message.len() - from_here.len());
                }
                parent.count += 1;
            } else if parent.count > 0 {
                parent.after.extend_from_slice(&from_here[..from_here.len() - fields.0.len()]);
            }
        }
    }

    pub(super) fn children(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        model::edit::all(self.children, self.number)
    }

    pub(super) fn surrounding(&self) -> Surrounding<'_> {
        [self.before, &self.after]
    }
}
