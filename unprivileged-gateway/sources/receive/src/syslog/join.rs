//! Joins the messages of each sender to records, for the streams that a stage with `multiline` selects.
//!
//! A writer is one process of one sender in one stream. Its open record is held in memory, and is stored at a stop.

use super::batch::{StreamRecords, Transport};
use super::collector::Room;
use crate::reading_clock::ReadingClock;
use logs::multiline::{Joinable, Multiline, Writers};
use logs::record::{Record, stored};
use process::Pairs;
use process::stream::PART;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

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

/// The open records of one transport. Each has its own clock, because UDP is still read when TCP has to wait.
pub(super) struct Joining {
    transport: Transport,
    writers: Writers<Writer, Line, ()>,
    reading_clock: ReadingClock,
    clock: u64,
}

impl Joining {
    pub(super) fn new(transport: Transport, now: Instant) -> Joining {
        // Syslog has no position from which messages could be read again.
        let can_resume = false;
        Joining { transport, writers: Writers::new(can_resume), reading_clock: ReadingClock::new(now), clock: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writers.is_empty()
    }

    /// Advances the clock after a wait during which the WAL had this room.
    /// It stands still if the transport was not read, because the next line of a record could not arrive then.
    pub(super) fn tick(&mut self, now: Instant, waited: Duration, room: Room) {
        let was_read = match self.transport {
            Transport::Udp => room >= Room::Reserve,
            Transport::Tcp => room == Room::Ample,
        };
        self.clock = self.reading_clock.tick(now, if was_read { waited } else { Duration::ZERO });
    }

    pub(super) fn add(&mut self, group: &StreamRecords, multiline: &Multiline) {
        for record in stored::records(&group.body) {
            let line = Line { origin: (group.labels.clone(), group.sender), record: record.into_owned() };
            self.writers.add(Line::writer, line, (), Some(multiline), self.clock);
        }
    }

    /// Removes the records that are complete. At a stop, all are.
    pub(super) fn take(&mut self, is_stopping: bool) -> impl Iterator<Item = StreamRecords> + use<> {
        self.writers.expire(if is_stopping { u64::MAX } else { self.clock });
        let mut lines = Vec::new();
        self.writers.take(&mut lines);
        let mut groups: HashMap<Origin, StreamRecords> = HashMap::new();
        for Line { origin, record } in lines {
            let group = groups
                .entry(origin)
                .or_insert_with_key(|(labels, sender)| StreamRecords::new(labels, *sender, self.transport));
            stored::write(&mut group.body, &record);
            group.records += 1;
            group.message_bytes += record.text.len() as u64;
        }
        groups.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logs::multiline::Rule;

    #[test]
    fn a_record_times_out_only_while_its_transport_is_read() {
        let wait = Duration::from_secs(3);
        let multiline = Multiline { rule: Rule::Auto, wait, max_lines: 10, max_bytes: 1_000 };
        for (transport, expected) in [(Transport::Udp, [0, 1, 0]), (Transport::Tcp, [0, 0, 1])] {
            let mut group = StreamRecords::new(&Arc::default(), [192, 0, 2, 1].into(), transport);
            stored::write(&mut group.body, &Record { text: b"ERROR failed".into(), ..Record::default() });
            let mut now = Instant::now();
            let mut joining = Joining::new(transport, now);
            joining.add(&group, &multiline);

            let completed = [Room::None, Room::Reserve, Room::Ample].map(|room| {
                now += wait;
                joining.tick(now, wait, room);
                joining.take(false).count()
            });
            assert_eq!(completed, expected);
        }
    }
}
