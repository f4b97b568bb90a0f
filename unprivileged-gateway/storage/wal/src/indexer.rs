//! Fills the [`Index`] from the segments of a WAL.
//!
//! The positions of recent frames are already in memory. An older segment is read once, and one update reads at most
//! one such segment.

use crate::group::{FramePosition, POINT_EVERY_BYTES};
use crate::index::Index;
use crate::log::Log;
use crate::record::{Header, kind};
use crate::scan::{ScanStep, Scanner};
use crate::segment::Segment;
use std::io;
use std::sync::Arc;

impl Index {
    /// Makes the readers of `log` use this index.
    pub fn attach(self: &Arc<Self>, log: &Log) {
        *log.0.index.lock() = Some(self.clone());
    }

    /// Adds the synced frames to the index, reading at most one older segment. Returns the number of segments that
    /// remain to be read. Call it periodically once the WAL is ready, but not on the commit thread.
    pub fn update(&self, log: &Log) -> usize {
        let name = log.0.name.clone();
        let segments = log.0.visible.lock().segments.clone();
        self.forget_deleted(&name, segments.first().map_or(0, |s| s.n));

        let mut has_walked = false;
        let mut remaining = 0;
        for segment in segments.iter().filter(|segment| segment.upper > segment.first_seq) {
            let Some(nonce) = segment.nonce else { continue };
            if !segment.points.is_empty() {
                self.write_points(&name, segment, nonce, &segment.points);
            } else if !self.is_walked(&name, segment.n, nonce) {
                if has_walked {
                    remaining += 1;
                } else {
                    // A segment that cannot be read is tried again by the next update.
                    has_walked = self.walk(log, &name, segment, nonce).is_ok();
                }
            }
        }
        remaining
    }

    /// Indexes a segment by reading all of it.
    fn walk(&self, log: &Log, name: &str, s: &Segment, nonce: u64) -> io::Result<()> {
        let mut scanner = Scanner::new(log.0.files.open(s.n)?, nonce, s.data_at, s.end);
        let mut points: Vec<FramePosition> = Vec::new();
        loop {
            match scanner.next()? {
                ScanStep::End => break,
                ScanStep::Record(r) if r.header.kind == kind::FRAME => add_point(&mut points, r.at, &r.header),
                ScanStep::Record(_) | ScanStep::Marker(_) | ScanStep::Bad { .. } => {}
            }
        }
        self.write_points(name, s, nonce, &points);
        self.set_walked(name, s.n, nonce);
        Ok(())
    }
}

fn add_point(points: &mut Vec<FramePosition>, at: u64, h: &Header) {
    if points.last().is_none_or(|p| at - p.offset >= POINT_EVERY_BYTES) {
        points.push(FramePosition::of(h, at));
    }
}
