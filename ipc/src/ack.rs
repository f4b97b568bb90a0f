//! Acknowledgements, the only messages from gateway to probe: 16 bytes that name a stream and its synced sequence
//! number, that ask the probe to keep the end of a file ([`Ack::keep`]), that allow a delay ([`Ack::delay`]), or that
//! say whether the logs of pods are wanted ([`Ack::pods`]).
//!
//! Invariant: the number never decreases and never exceeds the last one sent. [`AckValidator`] checks this, and an
//! [`InvalidAck`] closes the connection. Within these bounds the gateway is trusted.

use crate::StreamId;
use std::fmt;
use std::time::Duration;

/// The size of an encoded [`Ack`].
pub const ACK_BYTES: usize = 16;
/// The index of an [`Ack::keep`].
const KEEP_INDEX: u32 = 2;
/// The index of an [`Ack::delay`].
const DELAY_INDEX: u32 = 3;
/// The index of an [`Ack::pods`].
const PODS_INDEX: u32 = 4;
/// The offset in an [`Ack::keep`] that lets acknowledgements cover all bytes of the file again.
pub const KEEP_NOTHING: u64 = u64::MAX;
/// The maximum number of bytes that a gateway may ask the probe to keep, in all files together.
pub const KEPT_BYTES_MAX: usize = 16 << 20;

/// An acknowledgement. It is encoded as index (u32), zero (u32) and seq (u64), all little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The number of a [`StreamId`], 2 in an [`Ack::keep`], 3 in an [`Ack::delay`], or 4 in an [`Ack::pods`].
    pub index: u32,
    /// A reserved field, which must be 0. An [`Ack::keep`] has the file's number here.
    pub zero: u32,
    /// All frames up to this one are synced. An [`Ack::keep`] has the offset here.
    pub seq: u64,
}

impl Ack {
    pub fn new(index: StreamId, seq: u64) -> Ack {
        Ack { index: index as u32, zero: 0, seq }
    }

    /// Asks the probe to keep the bytes of a file from `offset` on, even when their frames are acknowledged. They
    /// belong to a record that is not complete, and are not in the WAL yet.
    ///
    /// It replaces the previous keep of that file at once, and ends with the connection. It is not for
    /// [`AckValidator::validate`].
    pub fn keep(file: u32, offset: u64) -> Ack {
        Ack { index: KEEP_INDEX, zero: file, seq: offset }
    }

    /// Returns the file and the offset, if this is an [`Ack::keep`].
    pub fn as_keep(self) -> Option<(u32, u64)> {
        (self.index == KEEP_INDEX).then_some((self.zero, self.seq))
    }

    /// Tells the probe how late records may be: see [`crate::Intervals`]. It is not for [`AckValidator::validate`].
    pub fn delay(delay: Duration) -> Ack {
        Ack { index: DELAY_INDEX, zero: 0, seq: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX) }
    }

    /// Returns the delay, if this is an [`Ack::delay`].
    pub fn as_delay(self) -> Option<Duration> {
        (self.index == DELAY_INDEX && self.zero == 0).then(|| Duration::from_millis(self.seq))
    }

    /// Tells the probe whether to read its default root of pods. It precedes the first acknowledgements of a
    /// connection, and is not for [`AckValidator::validate`].
    pub fn pods(are_wanted: bool) -> Ack {
        Ack { index: PODS_INDEX, zero: 0, seq: u64::from(are_wanted) }
    }

    /// Returns whether pods are wanted, if this is an [`Ack::pods`].
    pub fn as_pods(self) -> Option<bool> {
        (self.index == PODS_INDEX && self.zero == 0 && self.seq <= 1).then_some(self.seq == 1)
    }

    pub fn to_bytes(self) -> [u8; ACK_BYTES] {
        let mut out = [0; ACK_BYTES];
        out[..4].copy_from_slice(&self.index.to_le_bytes());
        out[4..8].copy_from_slice(&self.zero.to_le_bytes());
        out[8..].copy_from_slice(&self.seq.to_le_bytes());
        out
    }

    /// Decodes any 16 bytes. Validation is left to [`AckValidator`].
    pub fn from_bytes(bytes: [u8; ACK_BYTES]) -> Ack {
        let [i0, i1, i2, i3, z0, z1, z2, z3, seq @ ..] = bytes;
        Ack {
            index: u32::from_le_bytes([i0, i1, i2, i3]),
            zero: u32::from_le_bytes([z0, z1, z2, z3]),
            seq: u64::from_le_bytes(seq),
        }
    }
}

/// The reason for rejecting an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidAck {
    /// The stream does not exist.
    Index(u32),
    /// The reserved field is not zero.
    Zero(u32),
    /// The number is lower than an earlier one on this connection.
    Backwards { last: u64, seq: u64 },
    /// The number is higher than that of the last frame sent.
    Ahead { sent: u64, seq: u64 },
}

impl fmt::Display for InvalidAck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidAck::Index(i) => {
                write!(f, "acknowledgement for unknown stream {i}; expected 0 (logs) or 1 (profiles)")
            }
            InvalidAck::Zero(z) => write!(f, "the reserved field of an acknowledgement is {z}; expected 0"),
            InvalidAck::Backwards { last, seq } => {
                write!(f, "the acknowledged sequence number decreased from {last} to {seq}")
            }
            InvalidAck::Ahead { sent, seq } => {
                write!(f, "frame {seq} was acknowledged, but only frames up to {sent} were sent")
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

/// Validates the acknowledgements of successive connections. It uses no socket and no clock.
#[derive(Clone, Debug, Default)]
pub struct AckValidator {
    /// The highest sequence number sent on each stream since the probe started.
    highest_sent: [u64; 2],
    /// The numbers acknowledged and sent on this connection, or `None` before a stream's first acknowledgement.
    windows: [Option<Window>; 2],
}

impl AckValidator {
    /// Starts a new connection. Its first acknowledgement on each stream reports the frames that the gateway has stored
    /// since the probe started.
    pub fn connected(&mut self) {
        self.windows = [None; 2];
    }

    /// Whether both streams have had their first acknowledgement, so that sending may begin.
    pub fn is_synchronised(&self) -> bool {
        self.windows.iter().all(Option::is_some)
    }

    /// Records that a frame was written completely to this connection.
    pub fn sent(&mut self, index: StreamId, seq: u64) {
        let i = index as usize;
        self.highest_sent[i] = self.highest_sent[i].max(seq);
        if let Some(window) = &mut self.windows[i] {
            window.sent = window.sent.max(seq);
        }
    }

    /// Validates an acknowledgement, and returns its stream and the number up to which frames can be discarded.
    ///
    /// The first acknowledgement of a stream may name any frame sent since the probe started. Later ones must not
    /// decrease, and may only name frames sent on this connection.
    pub fn validate(&mut self, ack: Ack) -> Result<(StreamId, u64), InvalidAck> {
        let index = StreamId::from_number(ack.index).ok_or(InvalidAck::Index(ack.index))?;
        if ack.zero != 0 {
            return Err(InvalidAck::Zero(ack.zero));
        }
        let i = index as usize;
        let seq = ack.seq;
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

    fn synchronised_validator() -> AckValidator {
        let mut validator = AckValidator::default();
        validator.connected();
        validator.validate(Ack::new(StreamId::Logs, 0)).expect("0 is always a valid first acknowledgement");
        validator.validate(Ack::new(StreamId::Profiles, 0)).expect("0 is always a valid first acknowledgement");
        validator
    }

    #[test]
    fn an_ack_round_trips() {
        let d = Ack { index: 1, zero: 0, seq: 0x0102_0304_0506_0708 };
        assert_eq!(d.to_bytes(), [1, 0, 0, 0, 0, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(Ack::from_bytes(d.to_bytes()), d);
    }

    #[test]
    fn numbers_move_forward_and_never_past_what_was_sent() {
        let mut validator = synchronised_validator();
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
    fn only_the_first_ack_may_cover_frames_of_an_earlier_connection() {
        let mut validator = synchronised_validator();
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
    fn no_valid_ack_exceeds_the_last_frame_sent() {
        let mut validator = synchronised_validator();
        validator.sent(StreamId::Logs, 40);
        let mut rng = fastrand::Rng::with_seed(7);
        let mut accepted = 0;
        for _ in 0..1_000_000 {
            // The values stay near the valid range, because distant ones all fail the same check.
            let ack = Ack { index: rng.u32(..4), zero: rng.u32(..2), seq: rng.u64(..64) };
            if let Ok((index, seq)) = validator.validate(ack) {
                assert!(seq <= if index == StreamId::Logs { 40 } else { 0 });
                accepted += 1;
            }
        }
        assert!(accepted > 0);
    }
}
