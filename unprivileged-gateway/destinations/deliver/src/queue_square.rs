//! Gives queues to the requests of received remote write, so that only those of one wave are sent in parallel.
//!
//! The retry engine knows only queues, and sends two requests in order if they share one. So the queues form a square
//! whose side is a prime, and a request takes one line through it: its wave is the slope, and its number in the wave is
//! the offset. Lines with the same slope never meet, and lines with different slopes always do. A slope comes again
//! after [`SIDE`] waves, and the waves in between order those two.
//!
//! A *wave* is a set of requests that have no series in common. With a side of 3, the requests of wave 0 would get the
//! queues {1, 4, 7}, {2, 5, 8} and {3, 6, 9}. A request of wave 1 with {1, 5, 9} shares one queue with each of them.

/// The side of the square of queues, which is also the maximum number of requests in flight.
const SIDE: u64 = 31;
/// The first queue of the square. Queue 0 is that of OTLP, and those of targets are hashes.
pub(crate) const FIRST_QUEUE: u64 = 1;

/// The queues of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    slope: u64,
    offset: u64,
}

impl Line {
    /// Returns the line of the request with this running `number`.
    pub(crate) fn new(wave: u64, number: u64) -> Line {
        Line { slope: wave % SIDE, offset: number % SIDE }
    }

    pub(crate) fn queues(self) -> impl Iterator<Item = u64> {
        (0..SIDE).map(move |x| FIRST_QUEUE + x * SIDE + (self.offset + self.slope * x) % SIDE)
    }
}
