//! Reads the ends of a time range as the web UI does. A time without a zone is in the zone of this machine.

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use model::quantity::parse_duration;

const EXPECTED: &str =
    "expected a duration such as 2h, a time of day such as 14:05, or a timestamp such as 2026-03-01T03:10Z";

/// The end of a time range as it was typed.
#[derive(Clone, Debug)]
pub struct End {
    ms: u64,
    /// If it is a time of day, the same time one day later.
    next_day_ms: Option<u64>,
}

impl End {
    /// A time of day that would lie before the start of the range is that of the next day.
    pub fn after(&self, start_ms: u64) -> u64 {
        self.next_day_ms.filter(|_| self.ms < start_ms).unwrap_or(self.ms)
    }
}

fn now() -> ZonedDateTime {
    Timestamp::now().to_zoned_datetime(config::local_zone().unwrap_or(TimeZone::UTC))
}

pub(super) fn unix_ms(text: &str) -> Result<u64, &'static str> {
    read(text, &now()).map(|end| end.ms).ok_or(EXPECTED)
}

pub(super) fn end(text: &str) -> Result<End, &'static str> {
    read(text, &now()).ok_or(EXPECTED)
}

fn read(text: &str, now: &ZonedDateTime) -> Option<End> {
    let ms = |at: Timestamp| u64::try_from(at.as_millisecond()).ok();
    let exact = |ms| Some(End { ms, next_day_ms: None });
    if text == "all" {
        return exact(0);
    }
    if let Ok(ago) = parse_duration(text) {
        return exact(ms(now.timestamp())?.saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)));
    }
    if let Ok(at) = text.parse::<Timestamp>() {
        return exact(ms(at)?);
    }
    if let Ok(at) = text.parse::<DateTime>() {
        return exact(ms(at.to_zoned_datetime(now.time_zone().clone()).ok()?.timestamp())?);
    }
    let (clock, now) =
        text.strip_suffix('Z').map_or((text, now.clone()), |clock| (clock, now.with_time_zone(TimeZone::UTC)));
    let time = ["%H:%M", "%H:%M:%S%.f"].iter().find_map(|format| Time::strptime(format, clock).ok())?;
    let today = now.with().time(time).build().ok()?;
    let latest = if today > now { today.yesterday().ok()? } else { today };
    Some(End { ms: ms(latest.timestamp())?, next_day_ms: ms(latest.tomorrow().ok()?.timestamp()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_zone_is_local_and_a_time_of_day_is_the_latest_one() {
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let now = "2026-03-02T08:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(zone);
        let shown = |ms: u64| Timestamp::from_millisecond(ms as i64).unwrap().to_string();
        for (text, expected) in [
            ("2h", "2026-03-02T06:00:00Z"),
            ("9:30", "2026-03-02T07:30:00Z"),
            ("23:41", "2026-03-01T21:41:00Z"),
            ("23:41:05Z", "2026-03-01T23:41:05Z"),
            ("2026-02-01 14:05", "2026-02-01T12:05:00Z"),
            ("2026-02-01", "2026-01-31T22:00:00Z"),
            ("2026-02-01T14:05Z", "2026-02-01T14:05:00Z"),
        ] {
            assert_eq!(shown(read(text, &now).unwrap().ms), expected, "{text}");
        }
        let start_ms = read("9:30", &now).unwrap().ms;
        assert_eq!(shown(read("10:30", &now).unwrap().after(start_ms)), "2026-03-02T08:30:00Z");
        assert!(["14", "25:00", "yesterday"].iter().all(|text| read(text, &now).is_none()));
    }
}
