//! Says since when this node holds records, and walks those that only its memory still has.
//!
//! A WAL that retains nothing deletes delivered records after a few minutes, while the local view keeps them for its
//! window. Invariant: a record of the local view is walked only if its frame is older than every segment of its shard,
//! so it is found once.

use super::catalog::{Indexed, Storage};
use super::queries::Request;
use super::walk::{Content, Head, Sender, Visitor};
use crate::search::line::OwnPart;
use crate::span::HeldSpan;
use crate::{FramePlace, View};
use api::NodeAnswer;
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) node: NodeAnswer,
    /// The time before which records were deleted, if the requested range begins earlier.
    pub(super) deleted_before_ms: Option<u64>,
}

impl Held {
    pub(super) fn of(storage: &Storage, request: &Request) -> Held {
        let signal = request.records.signal();
        let oldest: Vec<_> = storage.shards(signal).filter_map(|log| log.segments().into_iter().next()).collect();
        let cached_since = request.view.as_ref().and_then(|view| match signal {
            Signal::Logs => view.buffers().logs.oldest(),
            Signal::Traces => view.buffers().traces.oldest(),
            _ => None,
        });
        let ms = |segment: &wal::SegmentInfo| segment.begun_at.min(cached_since.unwrap_or(u64::MAX)) / 1_000_000;
        let deleted_before_ms = oldest.iter().filter(|segment| segment.items.start > 0).map(ms).max();
        Held {
            node: NodeAnswer { name: request.node.clone(), held_since_ms: oldest.iter().map(ms).min(), error: None },
            deleted_before_ms: deleted_before_ms.filter(|before| Some(*before) > request.records.start_ms()),
        }
    }
}

/// Walks the records of the local view that are in none of `segments`.
pub(super) fn walk_cache(request: &Request, segments: &[Indexed], storage: &Storage, visitor: &mut impl Visitor) {
    let Some(view) = &request.view else { return };
    let signal = request.records.signal();
    let first_seq = |log: &wal::Log| {
        segments.iter().find(|indexed| indexed.log.name() == log.name()).map_or(0, |indexed| indexed.segment.seqs.start)
    };
    let first_seqs: Vec<u64> = storage.shards(signal).map(first_seq).collect();
    let is_deleted = |place: FramePlace| first_seqs.get(place.shard).is_some_and(|first| place.seq < *first);
    match signal {
        Signal::Logs => walk_lines(view, is_deleted, visitor),
        Signal::Traces => walk_spans(view, is_deleted, visitor),
        _ => {}
    }
}

fn walk_lines(view: &View, is_deleted: impl Fn(FramePlace) -> bool, visitor: &mut impl Visitor) {
    let chunks: Vec<_> = view.buffers().logs.chunks.iter().filter(|chunk| is_deleted(chunk.place)).cloned().collect();
    for chunk in chunks.iter().rev() {
        let mut identity = xxhash_rust::xxh3::Xxh3Default::new();
        (&chunk.group.labels, &chunk.group.metadata).hash(&mut identity);
        let sender = Arc::new(Sender::of_lines(chunk.group.clone(), identity.finish()));
        if !visitor.sender(&sender) {
            continue;
        }
        for (index, line) in (u64::from(chunk.first_index)..).zip(&chunk.lines) {
            let content = Content::Line(OwnPart::Held(line));
            let head =
                Head { at: line.at, end: line.at, received_at: chunk.received_at, trace_id: line.trace_id, content };
            visitor.record(&sender, index, head);
        }
    }
}

fn walk_spans(view: &View, is_deleted: impl Fn(FramePlace) -> bool, visitor: &mut impl Visitor) {
    let spans: Vec<HeldSpan> = {
        let buffers = view.buffers();
        let all = buffers.traces.newest_first().flat_map(|(_, spans)| spans);
        all.filter(|span| span.place.is_some_and(&is_deleted)).cloned().collect()
    };
    for spans in spans.chunk_by(|a, b| Arc::ptr_eq(&a.scope, &b.scope)) {
        let sender = Arc::new(Sender::of_spans(spans[0].origin.clone(), spans[0].scope.clone()));
        if visitor.sender(&sender) {
            for span in spans {
                visitor.record(&sender, 0, Head::of_span(span.head(), span.received_at));
            }
        }
    }
}
