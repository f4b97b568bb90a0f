//! Simulates Pyroscope's validation. The valid profiles of a push are stored even if the response is an error.
//!
//! The checks run in the order of its distributor: decompression, the tenant's rate, and then content and time. The
//! response names the first error that has a code. Only the fields of [`DecodedProfile`] are checked, and formats other
//! than pprof are stored unchecked.

use super::bucket::{Bucket, RateLimit};
use super::decode::{self, decompress};
use super::go_format::{binary_size, decimal_size, quote, time};
use super::moment::Moment;
use super::profile::{self, Profile};
use super::settings::Pyroscope as Limits;
use crate::wire::{Fields, Malformed, Value, messages};
use std::collections::BTreeMap;
use std::io::Read;

const MILLISECOND_NS: i64 = 1_000_000;
const SECOND_NS: i64 = 1_000_000_000;

/// One profile of a push.
#[derive(Clone, Debug, Default)]
pub(super) struct Pushed {
    pub(super) id: String,
    pub(super) labels: BTreeMap<String, String>,
    /// The pprof profile, which may be gzipped.
    pub(super) raw: Vec<u8>,
    /// The start time in Unix nanoseconds for a profile that has none.
    pub(super) from_ns: i64,
}

#[derive(Clone, Debug)]
struct DecodedProfile {
    size: usize,
    has_types: bool,
    profile: Profile,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PushError {
    /// The Connect code, or `unknown` for an error without one.
    pub(super) code: &'static str,
    pub(super) text: String,
    /// Whether the error was raised with its code. The others get theirs from the endpoint.
    has_code: bool,
}

impl PushError {
    fn coded(code: &'static str, text: String) -> PushError {
        PushError { code, text, has_code: true }
    }

    pub(super) fn status(&self) -> u16 {
        match self.code {
            "invalid_argument" => 400,
            "resource_exhausted" => 429,
            _ => 500,
        }
    }
}

#[derive(Default)]
pub(super) struct Pyroscope {
    tenant: Option<Bucket>,
}

/// The stored profiles with their IDs, and the error of the response, if any.
pub(super) type Outcome = (Vec<(String, Profile)>, Option<PushError>);

impl Pyroscope {
    /// Handles a request to the push service.
    pub(super) fn push(&mut self, limits: &Limits, pushed: &[Pushed], now: Moment) -> Outcome {
        let mut stored = Vec::new();
        let mut errors = Vec::new();
        let mut opened = Vec::new();
        for one in pushed {
            match open(&one.raw, limits.max_profile_size_bytes) {
                Ok(read) => opened.push((one, read)),
                Err(None) => {
                    let max = decimal_size(limits.max_profile_size_bytes as u64);
                    let text = format!("uncompressed profile payload size exceeds limit of {max}");
                    errors.push(PushError { code: "invalid_argument", text, has_code: false });
                }
                Err(Some(text)) => errors.push(PushError { code: "unknown", text, has_code: false }),
            }
        }
        if opened.is_empty() && errors.is_empty() {
            errors.push(PushError::coded("invalid_argument", "no profiles received".into()));
        }
        for (one, read) in opened {
            match self.accept(limits, one, &read, now) {
                Ok(profile) => stored.push((one.id.clone(), profile)),
                Err(error) => errors.push(error),
            }
        }
        (stored, response_error(errors))
    }

    /// Handles a request to the endpoint of SDKs, where every error has the status 422 and the code `unknown`.
    pub(super) fn ingest(&mut self, limits: &Limits, pushed: &Pushed, now: Moment) -> Result<(), String> {
        let max = limits.max_profile_size_bytes;
        let read = open(&pushed.raw, max).map_err(|why| {
            let why = why.unwrap_or_else(|| format!("decompressed size exceeds maximum allowed size of {max} bytes"));
            format!("parsing IngestInput-pprof failed invalid_argument: {why}")
        })?;
        let accepted = self.accept(limits, pushed, &read, now).map_err(|error| {
            let PushError { code, text, .. } = error;
            format!("pushing IngestInput-pprof failed push series with index 0 and id  failed: {code}: {text}")
        });
        accepted.map(drop)
    }

    fn accept(
        &mut self,
        limits: &Limits,
        one: &Pushed,
        read: &DecodedProfile,
        moment: Moment,
    ) -> Result<Profile, PushError> {
        let Moment { unix_ns: now_ns, instant: now } = moment;
        let mut labels = one.labels.clone();
        labels.entry("service_name".into()).or_insert_with(|| "unknown_service".into());
        let size = read.size + labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let rate = limits.ingestion_rate_mb * 1_048_576.0;
        let burst = limits.ingestion_burst_size_mb * 1_048_576.0;
        let tenant = self.tenant.get_or_insert_with(|| Bucket::new(rate, burst, now));
        if !tenant.take(RateLimit { rate, burst }, size as f64, now) {
            let rate = binary_size(rate as u64);
            let size = binary_size(size as u64);
            return Err(PushError::coded(
                "resource_exhausted",
                format!("push rate limit ({rate}) exceeded while adding {size}"),
            ));
        }
        if !read.has_types {
            return Err(PushError::coded("invalid_argument", "empty profile".into()));
        }
        let whole = |at_ns: i64| at_ns - at_ns.rem_euclid(MILLISECOND_NS);
        // A time in 1970 is either in microseconds or missing.
        let own = read.profile.time_ns as i64;
        let at = whole(if own < 365 * 86_400 * SECOND_NS { one.from_ns } else { own });
        let now_ns = whole(now_ns);
        let from = now_ns - i64::from(limits.reject_older_than_s) * SECOND_NS;
        let to = now_ns + i64::from(limits.reject_newer_than_s) * SECOND_NS;
        if at != 0 && !(from < at && at < to) {
            let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect();
            let text = format!(
                "profile with labels '{{{}}}' is outside of ingestion window (profile timestamp: {}, the ingestion \
                 window starts at {} and ends at {})",
                pairs.join(", "),
                time(at),
                time(from),
                time(to)
            );
            return Err(PushError::coded("invalid_argument", text));
        }
        Ok(Profile { labels, ..read.profile.clone() })
    }
}

/// Returns the first error that has its own code, or else all errors in one text.
fn response_error(errors: Vec<PushError>) -> Option<PushError> {
    let coded = errors.iter().find(|error| error.has_code).cloned();
    let known = errors.iter().find(|error| error.code != "unknown").or(errors.first())?.code;
    let texts: Vec<_> = errors.into_iter().map(|error| error.text).collect();
    let text = if texts.len() > 1 { format!("{} errors: {}", texts.len(), texts.join("; ")) } else { texts.concat() };
    Some(coded.unwrap_or(PushError { code: known, text, has_code: false }))
}

/// Returns all profiles that can be parsed, ignoring the limits.
pub(super) fn unchecked(pushed: &[Pushed]) -> Vec<(String, Profile)> {
    let read = |one: &Pushed| {
        let opened = open(&one.raw, decode::DECODED_MAX as usize).ok()?;
        Some((one.id.clone(), Profile { labels: one.labels.clone(), ..opened.profile }))
    };
    pushed.iter().filter_map(read).collect()
}

/// Fails with `None` if the profile exceeds `max` bytes, and otherwise with the protobuf error.
fn open(raw: &[u8], max: usize) -> Result<DecodedProfile, Option<String>> {
    let mut bytes = Vec::new();
    if raw.starts_with(&[0x1f, 0x8b]) {
        let read = flate2::read::MultiGzDecoder::new(raw).take(max as u64 + 1).read_to_end(&mut bytes);
        read.map_err(|why| Some(why.to_string()))?;
    } else {
        bytes.extend_from_slice(raw);
    }
    if bytes.len() > max {
        return Err(None);
    }
    let profile = profile::read(&bytes).map_err(|_| Some(parse_error(&bytes)))?;
    let has_types = messages(&bytes, 1).next().is_some();
    Ok(DecodedProfile { size: bytes.len(), has_types, profile })
}

/// Returns the error that Go's generated parser reports for an invalid profile.
fn parse_error(bytes: &[u8]) -> String {
    const FIELDS: [(&str, u8); 14] = [
        ("SampleType", 2),
        ("Sample", 2),
        ("Mapping", 2),
        ("Location", 2),
        ("Function", 2),
        ("StringTable", 2),
        ("DropFrames", 0),
        ("KeepFrames", 0),
        ("TimeNanos", 0),
        ("DurationNanos", 0),
        ("PeriodType", 2),
        ("Period", 0),
        ("Comment", 0),
        ("DefaultSampleType", 0),
    ];
    let mut rest = bytes;
    while let Some(tag) = rest.first() {
        let number = usize::from(tag >> 3);
        let kind = tag & 7;
        if let Some((name, expected)) = number.checked_sub(1).and_then(|n| FIELDS.get(n))
            && kind != *expected
            && (number, kind) != (13, 2)
        {
            return format!("proto: wrong wireType = {kind} for field {name}");
        }
        let mut fields = Fields(rest);
        match fields.next() {
            Some(Ok(_)) => rest = fields.0,
            _ => break,
        }
    }
    "unexpected EOF".into()
}

/// Decodes a `push.v1.PushRequest`.
pub(super) fn decode(body: &[u8]) -> Result<Vec<Pushed>, Malformed> {
    let text = |message, field| profile::text(message, field);
    let mut pushed = Vec::new();
    for series in messages(body, 1) {
        let series = series?;
        let mut labels = BTreeMap::new();
        for label in messages(series, 1) {
            let label = label?;
            labels.insert(text(label, 1)?, text(label, 2)?);
        }
        for sample in messages(series, 2) {
            let sample = sample?;
            let raw = messages(sample, 1).next().unwrap_or(Ok(&[]))?.to_vec();
            let id = text(sample, 2).unwrap_or_default();
            pushed.push(Pushed { id, labels: labels.clone(), raw, from_ns: 0 });
        }
    }
    Ok(pushed)
}

/// Extracts the pprof profile from an SDK's body or form. Returns `None` for another format or a form without one.
pub(super) fn ingested(query: &str, content_type: &str, body: &[u8]) -> Option<Pushed> {
    let query: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let raw = match query.get("format").map(String::as_str) {
        None if content_type.contains("multipart/form-data") => part(content_type, body, "profile")?,
        Some("pprof") => body,
        _ => return None,
    };
    let name = query.get("name")?;
    let (service, more) = name.split_once('{').unwrap_or((name, ""));
    let more = more.trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='));
    let mut labels: BTreeMap<String, String> = more.map(|(n, v)| (n.trim().to_owned(), v.trim().to_owned())).collect();
    let spy = query.get("spyName").map_or("unknown", String::as_str);
    let metric = metric(&decompress("gzip", raw).unwrap_or_else(|_| raw.to_vec()));
    for (name, value) in [("__delta__", "false"), ("__name__", metric), ("pyroscope_spy", spy)] {
        labels.insert(name.into(), value.into());
    }
    labels.entry("service_name".into()).or_insert_with(|| service.to_owned());
    let from = query.get("from").and_then(|from| from.parse::<i64>().ok()).unwrap_or_default();
    Some(Pushed { id: String::new(), labels, raw: raw.to_vec(), from_ns: from.saturating_mul(SECOND_NS) })
}

/// Returns the metric name for a profile's sample types.
fn metric(pprof: &[u8]) -> &'static str {
    let strings: Vec<_> = messages(pprof, 6).filter_map(Result::ok).collect();
    let types = messages(pprof, 1).filter_map(Result::ok).filter_map(|kind| {
        let number = Fields(kind).flatten().find_map(|field| match field {
            (1, Value::Int(number)) => usize::try_from(number).ok(),
            _ => None,
        });
        std::str::from_utf8(strings.get(number?)?).ok()
    });
    let known = [
        ("cpu", "process_cpu"),
        ("alloc_", "memory"),
        ("inuse_", "memory"),
        ("mutex", "mutex"),
        ("block", "block"),
        ("wall", "wall"),
    ];
    let mut names =
        types.filter_map(|name| known.iter().find(|(part, _)| name.contains(part)).map(|(_, metric)| *metric));
    names.next().unwrap_or("process_cpu")
}

/// Returns the content of one field of a multipart form.
fn part<'a>(content_type: &str, form: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let boundary = format!("\r\n--{}", content_type.split("boundary=").nth(1)?.split(';').next()?.trim_matches('"'));
    let find = |bytes: &[u8], text: &str| memchr::memmem::find(bytes, text.as_bytes());
    let mut rest = form;
    loop {
        let begin = find(rest, "\r\n\r\n")? + 4;
        let (head, body) = rest.split_at(begin);
        let end = find(body, &boundary)?;
        if find(head, &format!("name=\"{name}\"")).is_some() {
            return Some(&body[..end]);
        }
        rest = &body[end + 2..];
    }
}
