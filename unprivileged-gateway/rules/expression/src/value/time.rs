//! A point in time, and its text.

use crate::Fault;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ZonedDateTime};

pub(crate) const TIME_OUT_OF_RANGE: Fault = Fault::Invalid("the time is out of range");

#[derive(Clone, Copy, Debug)]
pub struct Time {
    pub unix_ns: i64,
    /// The offset from UTC in which it is shown.
    pub offset_s: i32,
}

pub(crate) fn zoned(time: Time) -> Result<ZonedDateTime, Fault> {
    let offset = Offset::from_seconds(time.offset_s).map_err(|_| TIME_OUT_OF_RANGE)?;
    let at = Timestamp::from_nanosecond(time.unix_ns.into()).map_err(|_| TIME_OUT_OF_RANGE)?;
    Ok(at.to_zoned_datetime(TimeZone::fixed(offset)))
}

pub(crate) fn rfc3339(time: Time) -> Result<String, Fault> {
    let zoned = zoned(time)?;
    Ok(if time.offset_s == 0 {
        zoned.timestamp().to_string()
    } else {
        zoned.timestamp().display_with_offset(zoned.offset()).to_string()
    })
}
