//! Compares a source with its own past, to notice that it delivers nothing or a small fraction.
//!
//! The caller adds the records of every [`SAMPLE_INTERVAL`]. A *stretch* is a time without an interruption. A source is
//! *steady* if its current stretch is long enough, and has records in nearly every sample or at an even interval. Each
//! interruption lengthens the stretch that is needed, so a source that pauses every night is never steady.
//!
//! Limitation: the first pause of a source that has been steady since the start looks like a failure.

use std::time::Duration;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 3_600;
/// These are a little more than a day and a week.
const DAY_S: u64 = 26 * HOUR_S;
const WEEK_S: u64 = 8 * 24 * HOUR_S;

/// A source whose gaps are no longer than this is continuous. Any other must be periodic.
const CONTINUOUS_GAP_S: u64 = 31;
const SILENT_AFTER_S: u64 = 35;
const PERIODS_MIN: u64 = 5;
/// The stretch that a continuous source needs if its rate is even, and otherwise. A boot or a deploy has bursts.
const EVEN_STRETCH_S: u64 = 2 * MINUTE_S;
const UNEVEN_STRETCH_S: u64 = 30 * MINUTE_S;

/// Rates are compared over this many samples.
const WINDOW: usize = 4;
/// A window is low if it has less than 1/N of the lowest earlier one, which must have had this many records.
const FRACTION_DIVISOR: u64 = 10;
const WINDOW_RECORDS_MIN: u64 = 100;
/// After this time, a low rate is the usual one.
const LOW_FOR_MAX_S: u64 = HOUR_S;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Decline {
    /// On the caller's clock.
    pub since_s: u64,
    pub usual_per_minute: f64,
    pub now_per_minute: f64,
}

#[derive(Debug, Default)]
pub struct Past {
    stretch: Option<Stretch>,
    /// The length that a stretch needs because of earlier interruptions.
    needed_s: u64,
    interruptions: u32,
}

#[derive(Debug)]
struct Stretch {
    /// The times of the first and the last sample with records.
    first_s: u64,
    last_s: u64,
    gaps: u64,
    longest_gap_s: u64,
    records: u64,
    /// The last two windows, newest sample first.
    recent: [u64; 2 * WINDOW],
    /// The fewest and the most records of any earlier window.
    extremes: Option<(u64, u64)>,
    low_since_s: Option<u64>,
}

impl Stretch {
    /// The first sample covers only a part of its interval, so its records are not counted.
    fn new(now_s: u64) -> Stretch {
        let recent = Default::default();
        Stretch {
            first_s: now_s,
            last_s: now_s,
            gaps: 0,
            longest_gap_s: 0,
            records: 0,
            recent,
            extremes: None,
            low_since_s: None,
        }
    }

    fn length_s(&self) -> u64 {
        self.last_s - self.first_s
    }

    fn is_continuous(&self) -> bool {
        self.longest_gap_s <= CONTINUOUS_GAP_S
    }

    fn is_regular(&self) -> bool {
        if self.is_continuous() {
            let is_even = self.extremes.is_some_and(|(fewest, most)| most <= fewest.saturating_mul(3));
            return self.length_s() >= if is_even { EVEN_STRETCH_S } else { UNEVEN_STRETCH_S };
        }
        self.gaps >= PERIODS_MIN
            && self.longest_gap_s <= self.length_s() / self.gaps * 6 / 5 + SAMPLE_INTERVAL.as_secs()
    }

    fn silent_after_s(&self) -> u64 {
        SILENT_AFTER_S.max(self.longest_gap_s * 5 / 2)
    }

    fn window(&self, age: usize) -> u64 {
        self.recent[age * WINDOW..][..WINDOW].iter().copied().fold(0, u64::saturating_add)
    }

    fn is_low(&self) -> bool {
        let Some((fewest, _)) = self.extremes.filter(|_| self.is_continuous()) else { return false };
        fewest >= WINDOW_RECORDS_MIN && self.window(0) < fewest / FRACTION_DIVISOR
    }

    fn extend(&mut self, now_s: u64, records: u64) {
        self.gaps += 1;
        self.longest_gap_s = self.longest_gap_s.max(now_s - self.last_s);
        self.last_s = now_s;
        self.records = self.records.saturating_add(records);

        // The newest window may be the beginning of a decline, which must not count as usual.
        if self.length_s() >= 2 * WINDOW as u64 * SAMPLE_INTERVAL.as_secs() {
            let earlier = self.window(1);
            let (fewest, most) = self.extremes.unwrap_or((earlier, earlier));
            self.extremes = Some((fewest.min(earlier), most.max(earlier)));
        }
    }
}

/// Returns the stretch that shows that a pause of this length does not recur.
fn stretch_after_pause_s(pause_s: u64) -> u64 {
    match pause_s {
        DAY_S.. => WEEK_S,
        HOUR_S.. => DAY_S,
        _ if pause_s >= 10 * MINUTE_S => 4 * pause_s,
        _ => 0,
    }
}

impl Past {
    /// `unused_for_s` is how long the source has existed before its first record.
    pub fn new(unused_for_s: u64) -> Past {
        Past { needed_s: stretch_after_pause_s(unused_for_s).min(DAY_S), ..Past::default() }
    }

    /// Ends the stretch without counting an interruption, because it is known why the records have stopped.
    pub fn excuse(&mut self) {
        self.stretch = None;
    }

    /// `now_s` is on a monotonic clock.
    pub fn add(&mut self, now_s: u64, records: u64) {
        let is_steady = self.is_steady();
        let Some(stretch) = &mut self.stretch else {
            self.stretch = (records > 0).then(|| Stretch::new(now_s));
            return;
        };
        stretch.recent.rotate_right(1);
        stretch.recent[0] = records;

        let gap_s = now_s - stretch.last_s;
        match stretch.low_since_s {
            Some(since_s) if records > 0 && (!stretch.is_low() || now_s - since_s >= LOW_FOR_MAX_S) => {
                self.interrupt(now_s, now_s - since_s);
            }
            Some(_) => {}
            None if is_steady && stretch.is_low() => {
                stretch.low_since_s = Some(now_s - (WINDOW as u64 * SAMPLE_INTERVAL.as_secs()).min(now_s));
            }
            None if records == 0 => {}
            None if gap_s >= HOUR_S || stretch.gaps > 1 && gap_s > stretch.silent_after_s() => {
                self.interrupt(now_s, gap_s)
            }
            None => {
                stretch.extend(now_s, records);
                if stretch.length_s() >= DAY_S.max(2 * self.needed_s) {
                    (self.needed_s, self.interruptions) = (0, 0);
                }
            }
        }
    }

    fn interrupt(&mut self, now_s: u64, pause_s: u64) {
        let for_repeats_s = EVEN_STRETCH_S.saturating_mul(4_u64.saturating_pow(self.interruptions)).min(DAY_S);
        self.needed_s = self.needed_s.max(for_repeats_s).max(stretch_after_pause_s(pause_s));
        self.interruptions = self.interruptions.saturating_add(1);
        self.stretch = Some(Stretch::new(now_s));
    }

    fn is_steady(&self) -> bool {
        self.stretch.as_ref().is_some_and(|stretch| stretch.length_s() >= self.needed_s && stretch.is_regular())
    }

    pub fn decline(&self, now_s: u64) -> Option<Decline> {
        let stretch = self.stretch.as_ref().filter(|_| self.is_steady())?;
        let is_silent = now_s - stretch.last_s >= stretch.silent_after_s();
        let per_minute = |records: u64, seconds: u64| records as f64 * MINUTE_S as f64 / seconds as f64;
        Some(Decline {
            since_s: stretch.low_since_s.or(is_silent.then_some(stretch.last_s))?,
            usual_per_minute: per_minute(stretch.records, stretch.length_s()),
            now_per_minute: per_minute(stretch.window(0), WINDOW as u64 * SAMPLE_INTERVAL.as_secs()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use fastrand::Rng;

    /// Returns the times at which a decline begins. `records` gives those of the ten seconds before a time.
    fn declines(seconds: u64, mut records: impl FnMut(u64) -> u64) -> Vec<u64> {
        let mut past: Option<Past> = None;
        let (mut found, mut was_declining) = (Vec::new(), false);
        for now_s in (10..seconds).step_by(10) {
            let records = records(now_s);
            if records > 0 || past.is_some() {
                let past = past.get_or_insert_with(|| Past::new(now_s));
                past.add(now_s, records);
                let is_declining = past.decline(now_s).is_some();
                found.extend((is_declining && !was_declining).then_some(now_s));
                was_declining = is_declining;
            }
        }
        found
    }

    fn exponential(random: &mut Rng, mean: f64) -> f64 {
        -mean * (1.0 - random.f64()).ln()
    }

    /// Returns a source whose records come independently, `per_s` on average.
    fn at_random(seed: u64, per_s: impl Fn(u64) -> f64) -> impl FnMut(u64) -> u64 {
        let mut random = Rng::with_seed(seed);
        move |now_s| {
            let (mut records, mut left) = (0, 10.0 * per_s(now_s) - exponential(&mut random, 1.0));
            while left > 0.0 {
                records += 1;
                left -= exponential(&mut random, 1.0);
            }
            records
        }
    }

    #[test]
    fn silence_and_a_small_fraction_are_noticed_once_and_within_a_minute() {
        for (seed, after_per_s) in [0.0, 0.02, 1.0].into_iter().enumerate() {
            for stop_s in [180, 3_000] {
                let source = at_random(seed as u64, |now_s| if now_s <= stop_s { 20.0 } else { after_per_s });
                assert_eq!(declines(stop_s + 3_000, source), [stop_s + 40], "{after_per_s} after {stop_s} s");
            }
        }
    }

    #[test]
    fn a_slow_source_is_noticed_within_three_intervals() {
        for interval_s in [30, 60, 300] {
            let stop_s = 10 * interval_s;
            let found = declines(stop_s * 2, |now_s| u64::from(now_s <= stop_s && now_s % interval_s == 0));
            assert!(matches!(found[..], [at] if at <= stop_s + 3 * interval_s), "{interval_s}: {found:?}");
        }
    }

    #[test]
    fn a_source_that_was_repaired_is_watched_again() {
        let found = declines(1_200, |now_s| if matches!(now_s, 200..320 | 600..) { 0 } else { 500 });
        assert_eq!(found, [230, 630]);
    }

    #[test]
    fn a_week_of_daily_and_irregular_senders_has_no_decline() {
        type Sender = Box<dyn FnMut(u64) -> u64>;
        const WEEK: u64 = 7 * 24 * HOUR_S;
        let during =
            |period_s: u64, part: std::ops::Range<u64>| move |now_s: u64| f64::from(part.contains(&(now_s % period_s)));
        let day_s = 24 * HOUR_S;
        for seed in 0..4 {
            let mut random = Rng::with_seed(seed);
            let (mut is_busy, mut until_s) = (false, 900);
            let bursts = move |now_s| {
                if now_s >= until_s {
                    is_busy = !is_busy;
                    until_s = now_s + exponential(&mut random, if is_busy { 120.0 } else { 1_200.0 }) as u64;
                }
                if is_busy { 300 } else { 0 }
            };
            let wave = |now_s| 3.0 + 2.8 * (now_s as f64 / 86_400.0 * std::f64::consts::TAU).sin();
            let senders: [(&str, Sender); 10] = [
                ("office hours", Box::new(at_random(seed, during(day_s, 8 * HOUR_S..20 * HOUR_S)))),
                ("nightly", Box::new(at_random(seed, during(day_s, 2 * HOUR_S..3 * HOUR_S)))),
                ("hourly", Box::new(at_random(seed, during(HOUR_S, 1_800..2_100)))),
                ("wave", Box::new(at_random(seed, wave))),
                ("bursts", Box::new(bursts)),
                ("every 3 s", Box::new(at_random(seed, |_| 1.0 / 3.0))),
                ("every 10 s", Box::new(at_random(seed, |_| 0.1))),
                ("every minute", Box::new(at_random(seed, |_| 1.0 / 60.0))),
                ("every 10 minutes", Box::new(at_random(seed, |_| 1.0 / 600.0))),
                (
                    "boot",
                    Box::new(at_random(seed, |now_s| if now_s < 200 { 2_000.0 / now_s as f64 / 9.0 } else { 0.001 })),
                ),
            ];
            for (name, sender) in senders {
                assert_eq!(declines(WEEK, sender), [0_u64; 0], "{name} with seed {seed}");
            }
        }
    }
}
