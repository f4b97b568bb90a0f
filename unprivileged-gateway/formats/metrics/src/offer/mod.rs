//! The last value of each series, for a Prometheus that scrapes the gateway.
//!
//! Invariants: a series never goes back to an older sample, and the table exceeds its [`Limits`] only by the
//! further series of the histograms that it has begun. The caller supplies the time.
//!
//! Limitation: the series of a classic histogram are updated one by one, so a page can show parts of two samples if
//! they arrive in separate requests.

mod open_metrics;
mod protobuf;
#[cfg(test)]
mod tests;
mod text;

use crate::exposition::number;
use crate::page::{EOF, Format};
use crate::series::{self, CUSTOM_BUCKETS, Histogram, STALE, Series, Type};
use model::attributes;
use model::labels::NAME;
use open_metrics::Form;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// The table may take this much memory for each series that it is allowed.
const BYTES_PER_SERIES_MAX: usize = 2 << 10;
/// The approximate sizes of the entries, without their texts.
const MEMBER_BYTES: usize = 128;
const FAMILY_BYTES: usize = 256;
/// The ends of the names of the series of a histogram or a summary.
const SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];
const HELP_BYTES_MAX: usize = 1 << 10;
/// OpenMetrics allows this many characters in the labels of an exemplar.
const EXEMPLAR_CHARS_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub series_max: usize,
    /// A series is removed when it has had no sample for this long.
    pub expire_ms: u64,
}

/// The samples that the table has not taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    pub beyond_limit: u64,
    /// Their name belongs to a metric of another type, or their `le` or `quantile` is no number.
    pub conflicting: u64,
}

/// What a page adds to the series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageOptions {
    /// It precedes each metric name, and includes its separator.
    pub prefix: String,
    pub has_timestamps: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Unknown,
    Counter,
    Gauge,
    Histogram,
    Summary,
}

impl Kind {
    fn of(kind: Type) -> Kind {
        match kind {
            Type::Counter => Kind::Counter,
            Type::Gauge | Type::Info | Type::StateSet => Kind::Gauge,
            Type::Histogram => Kind::Histogram,
            Type::Summary => Kind::Summary,
            _ => Kind::Unknown,
        }
    }

    fn has_parts(self) -> bool {
        matches!(self, Kind::Histogram | Kind::Summary)
    }
}

/// What a series is within its metric. The order is that of a page.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
enum Role {
    Value,
    Bucket(f64),
    Quantile(f64),
    Sum,
    Count,
    Native,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Exemplar {
    labels: Vec<u8>,
    value: f64,
    at_ms: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Point {
    role: Role,
    value: f64,
    /// The encoded histogram of [`Role::Native`].
    native: Box<[u8]>,
    exemplar: Option<Box<Exemplar>>,
    at_ms: i64,
    seen_ms: u64,
}

impl Point {
    fn bytes(&self) -> usize {
        let exemplar = self.exemplar.as_ref().map_or(0, |it| size_of::<Exemplar>() + it.labels.len());
        size_of::<Point>() + self.native.len() + exemplar
    }

    fn histogram(&self) -> Option<Histogram> {
        (self.role == Role::Native).then(|| Histogram::read(&self.native).ok())?
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Family {
    kind: Kind,
    help: String,
    /// The points of each label set, ordered by their roles.
    members: BTreeMap<Vec<u8>, Vec<Point>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Table {
    families: BTreeMap<String, Family>,
    series: usize,
    bytes: usize,
}

/// The metric that a series belongs to.
#[derive(Clone, Copy)]
struct Place<'a> {
    name: &'a str,
    kind: Kind,
    help: &'a str,
}

/// Returns the format that an `Accept` header prefers.
pub fn negotiate(accept: &str) -> Format {
    let mut best = (Format::Classic, 0.0);
    for range in accept.split(',') {
        let parts: Vec<&str> = range.split(';').map(str::trim).collect();
        let format = match parts[0] {
            "application/vnd.google.protobuf" if parts.contains(&"encoding=delimited") => Format::Protobuf,
            "application/openmetrics-text" => Format::OpenMetrics,
            "text/plain" => Format::Classic,
            _ => continue,
        };
        let quality = parts.iter().find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
        if quality > best.1 {
            best = (format, quality);
        }
    }
    best.0
}

/// Returns `None` if the bound of a bucket or a quantile is no number.
fn locate<'a>(
    series: &Series<'a>,
    described: &HashMap<&str, series::Family<'a>>,
    known: &BTreeMap<String, Family>,
) -> Option<(Place<'a>, Role)> {
    let name = series.name();
    let label = |wanted: &str| series.labels.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
    let bound = |wanted: &str| number::whole(label(wanted)?.as_bytes()).filter(|bound| !bound.is_nan());
    let place = |name: &'a str| match described.get(name) {
        Some(family) => Place { name, kind: Kind::of(family.kind), help: family.help },
        // A staleness marker has no metadata.
        None => Place { name, kind: known.get(name).map_or(Kind::Unknown, |family| family.kind), help: "" },
    };
    let own = place(name);
    if !series.histograms.is_empty() {
        return Some((Place { kind: Kind::Histogram, ..own }, Role::Native));
    }
    for suffix in SUFFIXES {
        let is_part = |stem: &&str| described.contains_key(stem) || own.kind == Kind::Unknown;
        let Some(whole) = name.strip_suffix(suffix).filter(is_part).map(place) else { continue };
        match (whole.kind, suffix) {
            (Kind::Histogram, "_bucket") => return Some((whole, Role::Bucket(bound("le")?))),
            (Kind::Histogram | Kind::Summary, "_sum") => return Some((whole, Role::Sum)),
            (Kind::Histogram | Kind::Summary, "_count") => return Some((whole, Role::Count)),
            _ => {}
        }
    }
    match own.kind {
        Kind::Summary => Some((own, Role::Quantile(bound("quantile")?))),
        // That is the marker of a native histogram.
        Kind::Histogram if series.samples.iter().all(|(_, value)| value.to_bits() == STALE) => {
            Some((own, Role::Native))
        }
        Kind::Histogram => Some((Place { kind: Kind::Unknown, ..own }, Role::Value)),
        _ => Some((own, Role::Value)),
    }
}

fn packed<'a>(labels: impl Iterator<Item = &'a (&'a str, &'a str)>) -> Vec<u8> {
    let mut packed = Vec::new();
    for (name, value) in labels {
        attributes::put(&mut packed, name, value);
    }
    packed
}

fn last_exemplar(series: &Series<'_>) -> Option<Box<Exemplar>> {
    let last = series.exemplars.last()?;
    let chars: usize = last.labels.iter().map(|(name, value)| name.chars().count() + value.chars().count()).sum();
    let exemplar = Exemplar { labels: packed(last.labels.iter()), value: last.value, at_ms: last.at_ms };
    (chars <= EXEMPLAR_CHARS_MAX).then(|| Box::new(exemplar))
}

/// Returns the classic series of a native histogram with custom buckets, which no format of a page has.
fn classic_parts(histogram: &Histogram) -> Vec<(Role, f64)> {
    let mut counts = vec![0.0; histogram.custom_values.len() + 1];
    for (index, count) in histogram.positive.indexed() {
        if let Some(slot) = usize::try_from(index).ok().and_then(|index| counts.get_mut(index)) {
            *slot = count;
        }
    }
    let mut parts = vec![(Role::Sum, histogram.sum), (Role::Count, histogram.count.value())];
    let mut total = 0.0;
    for (bound, count) in histogram.custom_values.iter().chain([&f64::INFINITY]).zip(counts) {
        total += count;
        parts.push((Role::Bucket(*bound), total));
    }
    parts
}

/// Removes the buckets that a histogram had before its bounds changed. The last bucket arrives last.
fn remove_old_buckets(points: &mut Vec<Point>) {
    let last_ms = points.iter().find(|point| point.role == Role::Bucket(f64::INFINITY)).map_or(0, |last| last.at_ms);
    points.retain(|point| !matches!(point.role, Role::Bucket(_)) || point.at_ms >= last_ms);
}

impl Table {
    pub fn series(&self) -> usize {
        self.series
    }

    /// Returns the approximate size in memory, which is also about that of a page.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the newest sample of each series in an uncompressed `WriteRequest`.
    pub fn add(&mut self, request: &[u8], limits: Limits, now_ms: u64) -> Skipped {
        let families = series::families(request).map(|family| (family.name, family)).collect();
        let mut skipped = Skipped::default();
        for part in series::parts(request).flatten() {
            let series::Part::Series(series) = part else { continue };
            match locate(&series, &families, &self.families) {
                Some((place, role)) => self.add_series(&series, place, role, limits, now_ms, &mut skipped),
                None => skipped.conflicting += series.samples.len() as u64,
            }
        }
        skipped
    }

    fn add_series(
        &mut self,
        series: &Series<'_>,
        place: Place<'_>,
        role: Role,
        limits: Limits,
        now_ms: u64,
        skipped: &mut Skipped,
    ) {
        // No format allows this label on the other series of the metric.
        let own_label = match place.kind {
            Kind::Histogram => "le",
            Kind::Summary => "quantile",
            _ => NAME,
        };
        let labels = packed(series.labels.iter().filter(|(name, _)| *name != NAME && *name != own_label));
        let point =
            |role, value, at_ms| Point { role, value, native: Box::default(), exemplar: None, at_ms, seen_ms: now_ms };

        let mut points = Vec::new();
        if let Some(native) = series.histograms.iter().max_by_key(|it| it.at_ms) {
            if native.schema == CUSTOM_BUCKETS
                && let Ok(custom) = native.open()
            {
                points.extend(classic_parts(&custom).into_iter().map(|(role, value)| point(role, value, native.at_ms)));
            } else {
                points.push(Point { native: native.raw.into(), ..point(role, native.sum, native.at_ms) });
            }
        } else if let Some((at_ms, value)) = series.samples.iter().max_by_key(|(at_ms, _)| *at_ms) {
            points.push(Point { exemplar: last_exemplar(series), ..point(role, *value, *at_ms) });
        } else if let Some(exemplar) = last_exemplar(series) {
            self.set_exemplar(place.name, &labels, role, exemplar);
        }

        for point in points {
            self.set(place, &labels, point, limits, skipped);
        }
    }

    /// Some senders write an exemplar apart from its sample.
    fn set_exemplar(&mut self, name: &str, labels: &[u8], role: Role, exemplar: Box<Exemplar>) {
        let points = self.families.get_mut(name).and_then(|family| family.members.get_mut(labels));
        if let Some(point) = points.into_iter().flatten().find(|point| point.role == role) {
            self.bytes -= point.bytes();
            point.exemplar = Some(exemplar);
            self.bytes += point.bytes();
        }
    }

    fn set(&mut self, place: Place<'_>, labels: &[u8], mut point: Point, limits: Limits, skipped: &mut Skipped) {
        if place.kind.has_parts() && self.families.get(place.name).is_none_or(|known| known.kind == Kind::Unknown) {
            self.adopt_untyped(place, limits, skipped);
        }

        let is_stale = point.value.to_bits() == STALE;
        let has_bytes = self.bytes + point.bytes() + labels.len() <= limits.series_max * BYTES_PER_SERIES_MAX;
        let family = self.families.get(place.name);
        // The series of one histogram are admitted together.
        let is_begun = place.kind.has_parts() && family.is_some_and(|family| family.members.contains_key(labels));
        let has_room = has_bytes && (is_begun || self.series < limits.series_max);

        if family.is_none() && has_room && !is_stale {
            if self.overlaps(place) {
                skipped.conflicting += 1;
                return;
            }
            self.bytes += FAMILY_BYTES + place.name.len();
            let family = Family { kind: place.kind, help: String::new(), members: BTreeMap::new() };
            self.families.insert(place.name.to_owned(), family);
        }

        let Some(family) = self.families.get_mut(place.name) else {
            if !is_stale {
                skipped.beyond_limit += 1;
            }
            return;
        };
        if !family.admits(place.kind) {
            if !is_stale {
                skipped.conflicting += 1;
            }
            return;
        }

        if !place.help.is_empty() && family.help.is_empty() {
            family.help = place.help[..place.help.floor_char_boundary(HELP_BYTES_MAX)].to_owned();
            self.bytes += family.help.len();
        }

        let points = family.members.get_mut(labels);
        match points.into_iter().flatten().find(|known| known.role == point.role) {
            Some(known) if known.at_ms > point.at_ms => {}
            Some(known) if point.bytes() > known.bytes() && !has_bytes => skipped.beyond_limit += 1,
            Some(known) => {
                self.bytes -= known.bytes();
                point.exemplar = point.exemplar.or(known.exemplar.take());
                // The next sweep removes a series that has ended.
                point.seen_ms = if is_stale { 0 } else { point.seen_ms };
                self.bytes += point.bytes();
                *known = point;
            }
            None if is_stale => {}
            None if !has_room => skipped.beyond_limit += 1,
            None => {
                let points = family.members.entry(labels.to_vec()).or_default();
                self.bytes += point.bytes() + if points.is_empty() { MEMBER_BYTES + labels.len() } else { 0 };
                self.series += 1;
                points.reserve_exact(1);
                points.insert(points.partition_point(|known| known.role < point.role), point);
            }
        }
    }

    /// Makes the series that have arrived before the metadata of a histogram or a summary parts of it.
    fn adopt_untyped(&mut self, place: Place<'_>, limits: Limits, skipped: &mut Skipped) {
        let mut untyped = Vec::new();
        for suffix in SUFFIXES.into_iter().chain([""]) {
            let name = format!("{}{suffix}", place.name);
            let is_part = |labels: &Vec<u8>| as_part(place.kind, suffix, labels).is_some();
            if self.families.get(&name).is_some_and(|it| it.kind == Kind::Unknown && it.members.keys().all(is_part)) {
                untyped.extend(self.families.remove(&name).map(|family| (suffix, family)));
            }
        }
        if untyped.is_empty() {
            return;
        }

        self.sweep(limits, 0);
        for (suffix, Family { members, .. }) in untyped {
            for (labels, points) in members {
                let Some((role, labels)) = as_part(place.kind, suffix, &labels) else { continue };
                for point in points {
                    self.set(place, &labels, Point { role, ..point }, limits, skipped);
                }
            }
        }
    }

    /// Whether a new metric would have a series with the name of one of another metric.
    fn overlaps(&self, Place { name, kind, .. }: Place<'_>) -> bool {
        SUFFIXES.iter().any(|suffix| {
            let whole = name.strip_suffix(suffix).and_then(|stem| self.families.get(stem));
            whole.is_some_and(|family| family.kind.has_parts())
                || kind.has_parts() && self.families.contains_key(&format!("{name}{suffix}"))
        })
    }

    /// Removes the series that have ended or expired.
    pub fn sweep(&mut self, limits: Limits, now_ms: u64) {
        let Table { families, series, bytes } = self;
        *series = 0;
        *bytes = 0;
        families.retain(|name, family| {
            family.members.retain(|labels, points| {
                points.retain(|point| point.seen_ms > 0 && now_ms < point.seen_ms.saturating_add(limits.expire_ms));
                remove_old_buckets(points);
                *series += points.len();
                *bytes += points.iter().map(Point::bytes).sum::<usize>();
                *bytes += if points.is_empty() { 0 } else { MEMBER_BYTES + labels.len() };
                !points.is_empty()
            });
            *bytes += if family.members.is_empty() { 0 } else { FAMILY_BYTES + name.len() + family.help.len() };
            !family.members.is_empty()
        });
    }

    /// Writes a page in parts, each of which ends with a label set. Call [`Table::sweep`] first.
    pub fn write<E>(
        &self,
        format: Format,
        options: &PageOptions,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        for (name, family) in &self.families {
            let full_name = [options.prefix.as_str(), name].concat();
            let form = match format {
                Format::Protobuf => {
                    take(&protobuf::family(&full_name, family, options))?;
                    continue;
                }
                Format::OpenMetrics => open_metrics::form(name, family, &self.families),
                Format::Classic => Form::Typed { created: None },
            };
            text::Writer::new(format, options, &mut take).write(&full_name, family, form)?;
        }

        if format == Format::OpenMetrics { take(EOF) } else { Ok(()) }
    }

    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Option<Table> {
        rmp_serde::from_slice(bytes).ok()
    }
}

impl Family {
    /// A series without metadata fits a counter or a gauge, and gets its type when the metadata arrives.
    fn admits(&mut self, kind: Kind) -> bool {
        match (self.kind, kind) {
            (Kind::Unknown, Kind::Counter | Kind::Gauge) => self.kind = kind,
            (Kind::Counter | Kind::Gauge, Kind::Unknown) => {}
            (own, other) => return own == other,
        }
        true
    }
}

/// Returns the role that an untyped series would have in a histogram or a summary, and its labels without its bound.
fn as_part(kind: Kind, suffix: &str, labels: &[u8]) -> Option<(Role, Vec<u8>)> {
    let own_label = if kind == Kind::Histogram { "le" } else { "quantile" };
    let (own, others): (Vec<_>, Vec<_>) = attributes::pairs(labels).partition(|it| it.0 == own_label);
    let bound = own.first().and_then(|(_, bound)| number::whole(bound.as_bytes())).filter(|it| !it.is_nan());

    let role = match (kind, suffix, bound) {
        (Kind::Histogram, "_bucket", Some(bound)) => Role::Bucket(bound),
        (Kind::Summary, "", Some(bound)) => Role::Quantile(bound),
        (_, "_sum", _) => Role::Sum,
        (_, "_count", _) => Role::Count,
        _ => return None,
    };
    Some((role, packed(others.iter())))
}
