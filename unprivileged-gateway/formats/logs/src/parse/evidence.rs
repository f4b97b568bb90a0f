//! The order of evidence for the time and the level of a record, from the best to the worst:
//!
//! 1. a field or a format that the settings name;
//! 2. the place that a recognised format has for it;
//! 3. the value of the runtime or the sender;
//! 4. a guess from the text.
//!
//! A guess that contradicts better evidence is not used. Recognising a format is not certain either, so its time must
//! also be near the sender's. A usual key is a format's own field for the level. For the time it is a guess, because
//! programs also have durations and the times of their data under these keys.

use crate::formats::FormatId;
use crate::time::Reference;

const HOUR_NS: u64 = 3_600_000_000_000;
/// A time may be this far from the sender's if its zone is not certain, if it is a guess, or if it is that of a
/// recognised format.
const WITHOUT_ZONE_WITHIN_NS: u64 = HOUR_NS / 3;
const GUESS_WITHIN_NS: u64 = HOUR_NS;
const FORMAT_WITHIN_NS: u64 = 24 * HOUR_NS;
/// A record in another format than its source's may be this much older than the record before it.
const BEHIND_NS_MAX: u64 = 24 * HOUR_NS;
/// A source has shown its format after this many records, and loses it after at most this many of another.
const SHOWN_FROM: u8 = 3;
const RECORDS_MAX: u8 = 8;

/// Where a time or a level comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// The parser has found none.
    #[default]
    Absent,
    Setting,
    Format,
    /// One of the usual keys.
    Key(&'static str),
    Guess,
}

/// The format that was recognised in a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    #[default]
    Text,
    Json,
    Logfmt,
    AccessLog,
    Known(FormatId),
    Regex,
}

impl Shape {
    pub fn name(self) -> &'static str {
        match self {
            Shape::Text => "text",
            Shape::Json => "json",
            Shape::Logfmt => "logfmt",
            Shape::AccessLog => "nginx_access",
            Shape::Known(format) => format.entry().name,
            Shape::Regex => "regex",
        }
    }
}

/// How a record was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    pub shape: Shape,
    pub time: Origin,
    pub level: Origin,
}

impl Explanation {
    /// Returns how a record was read after a further parser has read a part of it.
    pub fn followed_by(self, later: Explanation) -> Explanation {
        let newer = |earlier, later| if later == Origin::Absent { earlier } else { later };
        Explanation { time: newer(self.time, later.time), level: newer(self.level, later.level), ..self }
    }
}

/// What the earlier records of one stream have shown.
#[derive(Clone, Copy, Debug, Default)]
pub struct History {
    shape: Shape,
    /// The number of records with that shape, less the number of others since.
    records: u8,
    /// The last time that was used, and where it came from.
    at: u64,
    origin: Origin,
}

impl History {
    /// Returns the shape that the source has shown, or [`Shape::Text`].
    #[inline]
    pub(super) fn shown(&self) -> Shape {
        if self.records >= SHOWN_FROM { self.shape } else { Shape::Text }
    }

    #[inline]
    pub(super) fn last_time(&self) -> u64 {
        self.at
    }

    /// Adds a record whose time, if it has one, is `at`.
    #[inline]
    pub(super) fn add(&mut self, explanation: &Explanation, at: Option<u64>) {
        if let Some(at) = at {
            self.at = at;
            self.origin = explanation.time;
        }
        if explanation.shape == self.shape {
            self.records = RECORDS_MAX.min(self.records + 1);
        } else if self.records > 1 {
            self.records -= 1;
        } else {
            self.shape = explanation.shape;
            self.records = 1;
        }
    }

    /// Whether better evidence speaks against a time. `has_zone` says whether its zone is certain.
    #[inline]
    pub(super) fn contradicts(
        &self,
        at: u64,
        has_zone: bool,
        shape: Shape,
        origin: Origin,
        reference: Reference,
    ) -> bool {
        if origin == Origin::Setting {
            return false;
        }
        if reference.is_of_writing && !reference.is_placeholder {
            let within = match origin {
                _ if !has_zone => WITHOUT_ZONE_WITHIN_NS,
                Origin::Format => FORMAT_WITHIN_NS,
                _ => GUESS_WITHIN_NS,
            };
            return at.abs_diff(reference.at) > within;
        }
        if at.saturating_add(BEHIND_NS_MAX) >= self.at || (shape, origin) == (self.shape, self.origin) {
            return false;
        }
        self.shown() != Shape::Text || shape == Shape::Text && self.shape != Shape::Text
    }
}
