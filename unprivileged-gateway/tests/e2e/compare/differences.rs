//! Compares two databases, and lists the intended differences.
//!
//! The scrapers do not run at the same moment, so timestamps are first replaced by the scrape's number. Timestamps that
//! the target exposes are kept. Every series must then have the same samples in both databases, or an entry of
//! [`INTENDED`] must explain it by recomputing the value, never by the name alone. Behaviour that the scripts do not
//! cover is not compared.

use e2e::prometheus::{Labels, STALE, Sample, Stored};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The normalised timestamp of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum When {
    /// A timestamp that the target exposed, in Unix milliseconds.
    Given(i64),
    /// The n-th scrape.
    Scrape(usize),
}

type Samples = BTreeMap<When, Sample>;

/// The series that one scraper stored for one job, normalised for comparison.
#[derive(Clone, Debug, Default)]
pub(super) struct JobSeries(pub(super) BTreeMap<Labels, Samples>);

fn name(labels: &Labels) -> &str {
    labels.get("__name__").map_or("", String::as_str)
}

/// Scrape durations differ between scrapers, so only their presence is compared.
fn without_duration(labels: &Labels, sample: Sample) -> Sample {
    match sample {
        Sample::Plain(bits) if bits != STALE && name(labels) == "scrape_duration_seconds" => Sample::Plain(0),
        sample => sample,
    }
}

impl JobSeries {
    /// Returns the first `scrapes` scrapes of one target, or `None` if there have not been that many yet.
    pub(super) fn new(stored: Stored, scrapes: usize) -> Option<JobSeries> {
        // This series is written for every scrape, even a failed one, and no script exposes its name.
        let clock = stored.iter().find(|(labels, _)| name(labels) == "scrape_samples_scraped")?;
        let times: Vec<i64> = clock.1.keys().copied().collect();
        if times.len() < scrapes {
            return None;
        }
        let mut job_series = JobSeries::default();
        for (labels, samples) in stored {
            let translated = samples.into_iter().filter_map(|(at_ms, sample)| match times.binary_search(&at_ms) {
                Ok(scrape) => (scrape < scrapes).then_some((When::Scrape(scrape), without_duration(&labels, sample))),
                Err(_) => Some((When::Given(at_ms), sample)),
            });
            let translated: Samples = translated.collect();
            if !translated.is_empty() {
                job_series.0.insert(labels, translated);
            }
        }
        Some(job_series)
    }

    /// Returns the deduplicated samples of a removed target, or `None` until every series ends with a stale marker.
    pub(super) fn ended(stored: Stored) -> Option<JobSeries> {
        let mut job_series = JobSeries::default();
        for (labels, samples) in stored {
            let mut reported: Vec<Sample> =
                samples.into_values().map(|sample| without_duration(&labels, sample)).collect();
            if reported.last() != Some(&Sample::Plain(STALE)) {
                return None;
            }
            reported.dedup();
            job_series.0.insert(
                labels,
                reported.into_iter().enumerate().map(|(n, sample)| (When::Scrape(n), sample)).collect(),
            );
        }
        (!job_series.0.is_empty()).then_some(job_series)
    }

    /// Removes the samples, so that only the set of series is compared.
    pub(super) fn names_and_labels(mut self) -> JobSeries {
        for values in self.0.values_mut() {
            values.clear();
        }
        self
    }
}

/// The two sides of a comparison.
struct Views<'a> {
    theirs: &'a JobSeries,
    ours: &'a JobSeries,
}

/// An intended difference.
pub(super) struct KnownDifference {
    pub(super) name: &'static str,
    /// The first Prometheus version that behaves like Bulkhead.
    below: (u32, u32),
    pub(super) why: &'static str,
    explains: fn(&Views, &Labels, Option<&Samples>, Option<&Samples>) -> bool,
}

/// All intended differences. Any other difference fails the test.
pub(super) const INTENDED: [KnownDifference; 6] = [
    KnownDifference {
        name: "bounds as floats",
        below: (3, 0),
        why: "`le` and `quantile` of typed families are written as floats (`1` becomes `1.0`) in every format, as \
            Prometheus 3 and Alloy do; 2.42 does so for protobuf only",
        explains: |views, labels, theirs, ours| match (theirs, ours) {
            (Some(samples), None) => views.ours.0.get(&bounds_as_floats(labels)) == Some(samples),
            (None, Some(samples)) => {
                views.theirs.0.iter().any(|(l, s)| s == samples && l != labels && bounds_as_floats(l) == *labels)
            }
            _ => false,
        },
    },
    KnownDifference {
        name: "classic beside native",
        below: (3, 0),
        why: "a histogram with native and classic buckets keeps both, because dashboards query `_bucket`; 2.42 keeps \
            only the native ones",
        explains: |views, labels, theirs, _| theirs.is_none() && native(views, labels).is_some(),
    },
    KnownDifference {
        name: "classic beside native, counted",
        below: (3, 0),
        why: "the additional classic series are counted in the `scrape_*` series",
        explains: |views, labels, theirs, ours| {
            let (Some(theirs), Some(ours)) = (theirs, ours) else { return false };
            let counted = ["scrape_samples_scraped", "scrape_samples_post_metric_relabeling", "scrape_series_added"];
            let more = |when: &When| {
                let kept =
                    views.ours.0.iter().filter(|(l, _)| !views.theirs.0.contains_key(*l) && native(views, l).is_some());
                let new = name(labels) == "scrape_series_added";
                kept.filter(|(_, s)| s.contains_key(when) && (!new || s.keys().next() == Some(when))).count() as f64
            };
            let both = theirs.iter().zip(ours);
            counted.contains(&name(labels))
                && theirs.len() == ours.len()
                && both.into_iter().all(|((when, theirs), (_, ours))| number(theirs) + more(when) == number(ours))
        },
    },
    KnownDifference {
        name: "half-read bodies",
        below: ALWAYS,
        why: "if a body is truncated or invalid, nothing is stored and all previous series become stale; Prometheus \
              remembers the series that it read before the error, so some markers are missing or come one scrape later",
        explains: |views, labels, theirs, ours| {
            let none = Samples::new();
            let theirs = theirs.unwrap_or(&none);
            let ours = ours.unwrap_or(&none);
            let counted = name(labels).starts_with("scrape_samples_");
            let all: BTreeSet<&When> = theirs.keys().chain(ours.keys()).collect();
            all.into_iter().filter(|when| theirs.get(when) != ours.get(when)).all(|when| {
                let When::Scrape(n) = *when else { return false };
                let only_a_marker =
                    [theirs, ours].iter().all(|s| s.get(when).is_none_or(|s| *s == Sample::Plain(STALE)));
                views.half_read(n) && counted
                    || only_a_marker && (views.half_read(n) || n.checked_sub(1).is_some_and(|n| views.half_read(n)))
            })
        },
    },
    KnownDifference {
        name: "series added, exactly",
        below: ALWAYS,
        why: "`scrape_series_added` is the number of series that the last successful scrape did not have; Prometheus \
            counts spellings of series, and calls its number approximate",
        explains: |views, labels, theirs, ours| {
            let (Some(theirs), Some(ours)) = (theirs, ours) else { return false };
            name(labels) == "scrape_series_added"
                && ours.iter().all(|(when, sample)| {
                    let When::Scrape(n) = *when else { return false };
                    theirs.get(when) == Some(sample) || !views.up(n) || views.added(n, labels) == number(sample)
                })
        },
    },
    KnownDifference {
        name: "`up` exposed by the target",
        below: ALWAYS,
        why: "a target that exposes `up` with its own labels cannot hide whether it responded; Prometheus stores the \
            target's value",
        explains: |views, labels, theirs, ours| {
            let notified = |when: &When| matches!(when, When::Scrape(n) if views.has_responded(*n));
            let truth = |(when, sample): (&When, &Sample)| number(sample) == f64::from(u8::from(notified(when)));
            name(labels) == "up" && theirs.is_some() && ours.is_some_and(|ours| ours.iter().all(truth))
        },
    },
];

/// The value of `below` for a difference from every Prometheus version.
const ALWAYS: (u32, u32) = (u32::MAX, 0);

/// The series that a scraper adds to every scrape.
const REPORT: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];

/// Returns the value of a float sample, or NaN for a histogram.
fn number(sample: &Sample) -> f64 {
    match sample {
        Sample::Plain(bits) => f64::from_bits(*bits),
        Sample::Histogram(_) => f64::NAN,
    }
}

impl Views<'_> {
    /// Returns the value of a report series that Bulkhead wrote for scrape `n`.
    fn reported(&self, n: usize, series: &str) -> f64 {
        let found = self
            .ours
            .0
            .iter()
            .find(|(labels, samples)| name(labels) == series && samples.contains_key(&When::Scrape(n)));
        found.map_or(f64::NAN, |(_, samples)| number(&samples[&When::Scrape(n)]))
    }

    fn up(&self, n: usize) -> bool {
        self.reported(n, "up") == 1.0
    }

    /// Returns whether scrape `n` received a body with series.
    fn has_responded(&self, n: usize) -> bool {
        self.reported(n, "scrape_samples_scraped") > 0.0
    }

    fn half_read(&self, n: usize) -> bool {
        self.has_responded(n) && !self.up(n)
    }

    /// Counts the series of scrape `n` that the previous successful scrape did not have. `report` holds the labels of a
    /// series that the scraper writes itself.
    fn added(&self, n: usize, report: &Labels) -> f64 {
        let last = (0..n).rev().find(|n| self.up(*n));
        let own = |labels: &Labels| {
            REPORT.contains(&name(labels))
                && labels.iter().filter(|(n, _)| *n != "__name__").eq(report.iter().filter(|(n, _)| *n != "__name__"))
        };
        let has = |samples: &Samples, n| samples.get(&When::Scrape(n)).is_some_and(|s| *s != Sample::Plain(STALE));
        let all = self.ours.0.iter().filter(|(labels, _)| !own(labels));
        all.filter(|(_, samples)| has(samples, n) && !last.is_some_and(|last| has(samples, last))).count() as f64
    }
}

/// Returns the native histogram that a classic series belongs to.
fn native<'a>(views: &'a Views, labels: &Labels) -> Option<&'a Samples> {
    let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name(labels).strip_suffix(suffix))?;
    let mut whole = labels.clone();
    whole.remove("le");
    whole.insert("__name__".into(), family.into());
    let samples = views.theirs.0.get(&whole)?;
    samples.values().any(|sample| matches!(sample, Sample::Histogram(_))).then_some(samples)
}

/// Returns the labels with `le` and `quantile` formatted as OpenMetrics floats.
fn bounds_as_floats(labels: &Labels) -> Labels {
    let mut labels = labels.clone();
    for bound in ["le", "quantile"] {
        if let Some(value) = labels.get_mut(bound)
            && let Ok(number) = value.parse::<f64>()
            && number.is_finite()
        {
            *value = format!("{number:?}");
        }
    }
    labels
}

#[derive(Default)]
pub(super) struct Verdict {
    pub(super) series: usize,
    pub(super) samples: usize,
    /// The number of series explained by each intended difference.
    pub(super) intended: BTreeMap<&'static str, usize>,
    pub(super) unexplained: Vec<String>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict { series, samples, intended, unexplained } = self;
        write!(f, "{series} series, {samples} samples, {} differences, intended: {intended:?}", unexplained.len())
    }
}

impl Verdict {
    pub(super) fn add(&mut self, other: Verdict) {
        self.series += other.series;
        self.samples += other.samples;
        for (name, n) in other.intended {
            *self.intended.entry(name).or_default() += n;
        }
        self.unexplained.extend(other.unexplained);
    }

    /// Requires both sides to have the same exemplars on the same series, regardless of how bounds are formatted.
    pub(super) fn add_exemplars(&mut self, job: &str, theirs: &[(Labels, String)], ours: &[(Labels, String)]) {
        let floats = |all: &[(Labels, String)]| -> BTreeSet<(Labels, String)> {
            all.iter().map(|(labels, reported)| (bounds_as_floats(labels), reported.clone())).collect()
        };
        let theirs = floats(theirs);
        let ours = floats(ours);
        self.unexplained
            .extend(theirs.symmetric_difference(&ours).map(|e| format!("{job}: only one side has the exemplar {e:?}")));
    }
}

/// Compares every series of both sides. `version` is the version of the Prometheus that scraped `theirs`.
pub(super) fn compare(job: &str, version: (u32, u32), theirs: &JobSeries, ours: &JobSeries) -> Verdict {
    let views = Views { theirs, ours };
    let mut verdict = Verdict::default();
    let all: BTreeSet<&Labels> = theirs.0.keys().chain(ours.0.keys()).collect();
    for labels in all {
        let a = theirs.0.get(labels);
        let b = ours.0.get(labels);
        verdict.series += 1;
        verdict.samples += a.or(b).map_or(0, BTreeMap::len);
        if a == b {
            continue;
        }
        let intended = INTENDED.iter().filter(|known| version < known.below);
        match intended.into_iter().find(|known| (known.explains)(&views, labels, a, b)) {
            Some(known) => *verdict.intended.entry(known.name).or_default() += 1,
            None => verdict.unexplained.push(format!("{job}: {}", Difference(labels, a, b))),
        }
    }
    verdict
}

struct Difference<'a>(&'a Labels, Option<&'a Samples>, Option<&'a Samples>);

impl fmt::Display for Difference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Difference(labels, theirs, ours) = self;
        let pairs: Vec<_> =
            labels.iter().filter(|(n, _)| *n != "__name__").map(|(n, v)| format!("{n}={v:?}")).collect();
        write!(f, "{}{{{}}}", name(labels), pairs.join(","))?;
        for (scraper, samples) in [("Prometheus", theirs), ("Bulkhead", ours)] {
            write!(f, "\n    {scraper}:")?;
            let Some(samples) = samples else {
                write!(f, " no such series")?;
                continue;
            };
            for (when, sample) in *samples {
                match when {
                    When::Given(at_ms) => write!(f, " @{at_ms}=")?,
                    When::Scrape(n) => write!(f, " #{n}=")?,
                }
                match sample {
                    Sample::Plain(STALE) => write!(f, "stale")?,
                    Sample::Plain(bits) => write!(f, "{}", f64::from_bits(*bits))?,
                    Sample::Histogram(json) => write!(f, "{json}")?,
                }
            }
        }
        Ok(())
    }
}
