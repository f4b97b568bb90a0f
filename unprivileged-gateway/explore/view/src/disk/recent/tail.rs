//! Follows new log lines by reading their frames from the WAL, so it costs nothing while no client follows.
//!
//! Lines that a client misses are counted.

use super::lines::{FirstLines, Order, lines};
use super::window::Positions;
use super::{Frames, Scope};
use crate::disk::walk::Walker;
use crate::{LogFilter, View};
use api::LogsEvent;
use model::signal::Signal;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The maximum number and size of the lines in one event. Earlier ones are counted as skipped.
const TAILED_LINES_MAX: usize = 200;
const TAILED_BYTES_MAX: usize = 2 << 20;
/// The pause between two reads, in which lines gather for one event.
const PAUSE: Duration = Duration::from_millis(100);

/// One client's subscription to new lines.
pub struct Tail {
    view: View,
    filter: LogFilter,
    new_lines: watch::Receiver<()>,
    /// The end of the frames that have been read, and the number of lines that the view had seen there.
    cursor: Positions,
    seen: u64,
    read_at: Instant,
    /// The walkers have the lines that are unfinished at the cursor. A read borrows them.
    walkers: Vec<Walker>,
    reading: Option<JoinHandle<(LogsEvent, Vec<Walker>)>>,
}

impl View {
    /// Subscribes to new lines that match `filter`.
    pub fn tail(&self, filter: LogFilter) -> Tail {
        let new_lines = self.0.new_lines.subscribe();
        let window = &self.buffers().logs;
        let cursor = window.end.clone();
        Tail {
            view: self.clone(),
            filter,
            new_lines,
            cursor,
            seen: window.seen,
            read_at: Instant::now(),
            walkers: Vec::new(),
            reading: None,
        }
    }
}

impl Tail {
    /// Waits until lines have matched or were missed. Returns `None` if the read has panicked. It is cancel-safe.
    pub async fn next(&mut self) -> Option<LogsEvent> {
        loop {
            let Some(reading) = &mut self.reading else {
                // The pause limits a client to ten reads a second, however often frames arrive.
                tokio::time::sleep_until(self.read_at).await;
                self.new_lines.changed().await.ok()?;
                self.start_reading();
                continue;
            };

            let result = reading.await;
            self.reading = None;
            let (event, walkers) = result.ok()?;
            self.walkers = walkers;

            self.read_at = Instant::now() + PAUSE;
            if event != LogsEvent::default() {
                return Some(event);
            }
        }
    }

    fn start_reading(&mut self) {
        let from = self.cursor.clone();
        let mut missed = 0;
        let frames = self.view.recent_frames_after(Signal::Logs, &from, |window| {
            missed = (window.seen - window.records).saturating_sub(self.seen);
            self.seen = window.seen;
            self.cursor.clone_from(&window.end);
        });

        let filter = self.filter.clone();
        let mut walkers = std::mem::take(&mut self.walkers);
        let read = move || (read(&frames, filter, missed, &mut walkers), walkers);
        self.reading = Some(tokio::task::spawn_blocking(read));
    }
}

fn read(frames: &Frames, filter: LogFilter, missed: u64, walkers: &mut Vec<Walker>) -> LogsEvent {
    let mut newest = FirstLines::new(Order::Newest, TAILED_LINES_MAX);
    frames.walk(lines(filter), Scope::Matches, walkers, &mut |line| newest.offer(&line));

    let mut lines = newest.decode(TAILED_BYTES_MAX);
    lines.reverse();
    LogsEvent { skipped: missed + frames.unreadable.get() + newest.offered - lines.len() as u64, lines }
}
