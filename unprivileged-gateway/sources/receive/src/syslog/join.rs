//! Joins the messages of each sender to records, for the streams that a stage with `multiline` selects.
//!
//! A writer is one process of one sender in one stream. Its open record is held in memory, and is stored at a stop.

use super::batch::StreamRecords;
use logs::multiline::{Joinable, Multiline, Writers};
use logs::record::{Record, stored};
use process::Pairs;
use process::stream::PART;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

type Origin = (Arc<Pairs>, IpAddr);

/// The lines of one record have the same origin, process and severity.
type Writer = (Origin, [Option<Vec<u8>>; 2]);

struct Line {
    origin: Origin,
    record: Record<'static>,
}

impl Joinable for Line {
    fn text(&mut self) -> &mut Vec<u8> {
        self.record.text.to_mut()
    }

    fn written_at(&self) -> u64 {
        self.record.at
    }

    fn is_piece(&self) -> bool {
        false
    }

    fn mark_part(&mut self, number: usize) {
        self.record.metadata.set(PART.as_bytes(), number.to_string().as_bytes());
    }
}

impl Line {
    fn writer(&self) -> Writer {
        let field = |name: &str| self.record.metadata.get(name.as_bytes()).map(<[u8]>::to_vec);
        (self.origin.clone(), ["proc_id", "severity"].map(field))
    }
}

pub(super) struct Joining(Writers<Writer, Line, ()>);

impl Joining {
    pub(super) fn new() -> Joining {
        Joining(Writers::new(false))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, group: &StreamRecords, multiline: &Multiline, clock: u64) {
        for record in stored::records(&group.body) {
            let line = Line { origin: (group.labels.clone(), group.sender), record: record.into_owned() };
            self.0.add(Line::writer, line, (), Some(multiline), clock);
        }
    }

    /// Removes the records that are complete at this time. With `None` all are.
    pub(super) fn take(&mut self, clock: Option<u64>) -> impl Iterator<Item = StreamRecords> + use<> {
        self.0.expire(clock.unwrap_or(u64::MAX));
        let mut lines = Vec::new();
        self.0.take(&mut lines);
        let mut groups: HashMap<Origin, StreamRecords> = HashMap::new();
        for Line { origin, record } in lines {
            let group = groups.entry(origin).or_insert_with_key(|(labels, sender)| StreamRecords::new(labels, *sender));
            stored::write(&mut group.body, &record);
            group.records += 1;
            group.message_bytes += record.text.len() as u64;
        }
        groups.into_values()
    }
}
