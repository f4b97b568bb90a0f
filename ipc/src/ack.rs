//! Acknowledgements, the only messages from gateway to probe: 16 bytes that name a stream and its synced sequence number.
//!
//! Invariant: the number never decreases and never exceeds what was sent. [`AckValidator`] checks this; an [`InvalidAck`] ends the connection. Within
//! these bounds the gateway is trusted.

use crate::StreamId;
use std::fmt;

/// Bytes of one record.
pub const ACK_BYTES: usize = 16;

/// One record: index u32, zero u32, seq u64, little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// Number of a [`StreamId`].
    pub index: u32,
    /// Must be 0.
    pub zero: u32,
    /// All frames up to this one are synced.
    pub seq: u64,
}

impl Ack {
    /// A record for `index`.
    pub fn new(index: StreamId, seq: u64) -> Ack {
        Ack { index: index as u32, zero: 0, seq }
    }

    /// The wire form.
    pub fn to_bytes(self) -> [u8; ACK_BYTES] {
        let mut out = [0; ACK_BYTES];
        out[..4].copy_from_slice(&self.index.to_le_bytes());
        out[4..8].copy_from_slice(&self.zero.to_le_bytes());
        out[8..].copy_from_slice(&self.seq.to_le_bytes());
        out
    }

    /// Reads the wire form; any sixteen bytes are a record, [`AckValidator`] validates it.
    pub fn from_bytes(bytes: [u8; ACK_BYTES]) -> Ack {
        let [i0, i1, i2, i3, z0, z1, z2, z3, seq @ ..] = bytes;
        Ack {
            index: u32::from_le_bytes([i0, i1, i2, i3]),
            zero: u32::from_le_bytes([z0, z1, z2, z3]),
            seq: u64::from_le_bytes(seq),
        }
    }
}

/// Why an acknowledgement is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidAck {
    /// No such stream.
    Index(u32),
    /// The reserved field is not zero.
    Zero(u32),
    /// Below what was reported before on this connection.
    Backwards { last: u64, seq: u64 },
    /// Beyond what was sent.
    Ahead { sent: u64, seq: u64 },
}

impl fmt::Display for InvalidAck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidAck::Index(i) => write!(f, "durable record for stream {i}; there are 0 (logs) and 1 (profiles)"),
            InvalidAck::Zero(z) => write!(f, "durable record whose second word is {z}, not 0"),
            InvalidAck::Backwards { last, seq } => write!(f, "durable number went back from {last} to {seq}"),
            InvalidAck::Ahead { sent, seq } => {
                write!(f, "durable number {seq}, but only frames up to {sent} were sent")
            }
        }
    }
}

impl std::error::Error for InvalidAck {}

#[derive(Clone, Copy, Debug)]
struct Window {
    last: u64,
    sent: u64,
}

/// Checks the records of one client after another. Pure: no socket, no clock.
#[derive(Clone, Debug, Default)]
pub struct AckValidator {
    /// Highest number ever sent in this probe start, per stream.
    highest_sent: [u64; 2],
    /// What this connection has acknowledged and been sent; `None` until its first record for the stream.
    windows: [Option<Window>; 2],
}

impl AckValidator {
    /// A new connection: its first record per stream reports what it holds of this probe start.
    pub fn connected(&mut self) {
        self.windows = [None; 2];
    }

    /// Whether the first record of both streams is in, so that sending may begin.
    pub fn is_synchronised(&self) -> bool {
        self.windows.iter().all(Option::is_some)
    }

    /// A frame was written whole to this connection.
    pub fn sent(&mut self, index: StreamId, seq: u64) {
        let i = index as usize;
        self.highest_sent[i] = self.highest_sent[i].max(seq);
        if let Some(window) = &mut self.windows[i] {
            window.sent = window.sent.max(seq);
        }
    }

    /// Validates a record; returns the stream and the number to discard up to.
    ///
    /// The first record of a stream may name anything that was ever sent in this probe start; later ones only what was
    /// sent on this connection, and never less than before.
    pub fn validate(&mut self, record: Ack) -> Result<(StreamId, u64), InvalidAck> {
        let index = StreamId::from_number(record.index).ok_or(InvalidAck::Index(record.index))?;
        if record.zero != 0 {
            return Err(InvalidAck::Zero(record.zero));
        }
        let (i, seq) = (index as usize, record.seq);
        match &mut self.windows[i] {
            None if seq > self.highest_sent[i] => return Err(InvalidAck::Ahead { sent: self.highest_sent[i], seq }),
            None => self.windows[i] = Some(Window { last: seq, sent: seq }),
            Some(w) if seq < w.last => return Err(InvalidAck::Backwards { last: w.last, seq }),
            Some(w) if seq > w.sent => return Err(InvalidAck::Ahead { sent: w.sent, seq }),
            Some(w) => w.last = seq,
        }
        Ok((index, seq))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_synchronised() -> AckValidator {
        let mut validator = AckValidator::default();
        validator.connected();
        validator.validate(Ack::new(StreamId::Logs, 0)).expect("zero is always true");
        validator.validate(Ack::new(StreamId::Profiles, 0)).expect("zero is always true");
        validator
    }

    #[test]
    fn a_record_survives_the_wire() {
        let d = Ack { index: 1, zero: 0, seq: 0x0102_0304_0506_0708 };
        assert_eq!(d.to_bytes(), [1, 0, 0, 0, 0, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(Ack::from_bytes(d.to_bytes()), d);
    }

    #[test]
    fn numbers_move_forward_and_never_past_what_was_sent() {
        let mut validator = is_synchronised();
        assert!(validator.is_synchronised());
        validator.sent(StreamId::Logs, 1);
        validator.sent(StreamId::Logs, 2);
        assert_eq!(validator.validate(Ack::new(StreamId::Logs, 2)), Ok((StreamId::Logs, 2)));
        assert_eq!(validator.validate(Ack::new(StreamId::Logs, 1)), Err(InvalidAck::Backwards { last: 2, seq: 1 }));
        assert_eq!(validator.validate(Ack::new(StreamId::Logs, 3)), Err(InvalidAck::Ahead { sent: 2, seq: 3 }));
        assert_eq!(validator.validate(Ack::new(StreamId::Profiles, 1)), Err(InvalidAck::Ahead { sent: 0, seq: 1 }));
        assert_eq!(validator.validate(Ack { index: 2, zero: 0, seq: 0 }), Err(InvalidAck::Index(2)));
        assert_eq!(validator.validate(Ack { index: 0, zero: 9, seq: 2 }), Err(InvalidAck::Zero(9)));
    }

    #[test]
    fn a_new_connection_may_hold_what_an_earlier_one_got_but_nothing_later_until_it_is_sent_again() {
        let mut validator = is_synchronised();
        for seq in 1..=5 {
            validator.sent(StreamId::Profiles, seq);
        }
        validator.connected();
        assert!(!validator.is_synchronised());
        assert_eq!(validator.validate(Ack::new(StreamId::Profiles, 6)), Err(InvalidAck::Ahead { sent: 5, seq: 6 }));
        assert_eq!(validator.validate(Ack::new(StreamId::Profiles, 3)), Ok((StreamId::Profiles, 3)));
        assert_eq!(validator.validate(Ack::new(StreamId::Profiles, 4)), Err(InvalidAck::Ahead { sent: 3, seq: 4 }));
        validator.sent(StreamId::Profiles, 4);
        assert_eq!(validator.validate(Ack::new(StreamId::Profiles, 4)), Ok((StreamId::Profiles, 4)));
    }

    #[test]
    fn no_record_acknowledges_more_than_was_sent() {
        // A splitmix of seeds: a million records against one connection, no clock, no socket.
        let mut validator = is_synchronised();
        validator.sent(StreamId::Logs, 40);
        let mut state = 7u64;
        let mut believed = 0;
        for _ in 0..1_000_000 {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = state;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z ^= z >> 27;
            // Mostly near the valid range: distant numbers are all refused alike and test little.
            let record = Ack { index: (z >> 60) as u32 & 3, zero: (z >> 56) as u32 & 1, seq: z & 63 };
            if let Ok((index, seq)) = validator.validate(record) {
                assert!(seq <= if index == StreamId::Logs { 40 } else { 0 });
                believed += 1;
            }
        }
        assert!(believed > 0);
    }
}
