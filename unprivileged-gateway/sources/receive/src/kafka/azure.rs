//! Reads the resource logs that Azure's diagnostic settings write to an event hub.
//!
//! A message is `{ "records": [ ... ] }`. Each record becomes a line with its whole JSON, so nothing of it is lost.
//! Azure's services differ in the case of their names and the form of their times, so a member that cannot be read is
//! treated as absent.

use crate::listener::errors::RequestError;
use logs::time::{self, Reference, TimeZone};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    records: Vec<&'a RawValue>,
}

/// Returns the text of each record.
pub(super) fn records(message: &[u8]) -> Result<impl Iterator<Item = &str>, RequestError> {
    let message = message.strip_prefix(b"\xef\xbb\xbf").unwrap_or(message);
    match serde_json::from_slice(message) {
        Ok(Envelope { records }) => Ok(records.into_iter().map(RawValue::get)),
        Err(error) => {
            let (line, column) = (error.line(), error.column());
            Err(RequestError::Malformed(format!("it is not JSON with an array of records, at {line}:{column}")))
        }
    }
}

/// What a record says about itself.
#[derive(Default)]
pub(super) struct Header<'a> {
    pub(super) time_ns: Option<u64>,
    pub(super) level: Option<&'static str>,
    pub(super) category: Cow<'a, str>,
    pub(super) resource: Cow<'a, str>,
}

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

pub(super) fn header(record: &str, received_at: u64) -> Header<'_> {
    let mut visitor = HeaderVisitor { header: Header::default(), received_at };
    // The record is valid JSON, so this fails only if it is no object.
    let _ = serde::Deserializer::deserialize_map(&mut serde_json::Deserializer::from_str(record), &mut visitor);
    visitor.header
}

/// Reads the times that begin with their month, such as `1/10/2027 5:14:50 AM`. They are in UTC.
fn american_time_ns(text: &str) -> Option<u64> {
    const FORMATS: [&str; 2] = ["%m/%d/%Y %H:%M:%S%.f", "%m/%d/%Y %I:%M:%S%.f %p"];
    // This spares the usual form the cost of two errors.
    if !text.contains('/') {
        return None;
    }
    let text = text.trim_end_matches("+00:00").trim_end();
    let time = FORMATS.iter().find_map(|format| jiff::civil::DateTime::strptime(format, text).ok())?;
    jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_nanosecond().try_into().ok()
}

/// Removes the line breaks and the indentation of a record. JSON has no raw line break within a string.
pub(super) fn on_one_line(record: &str) -> Cow<'_, str> {
    if record.contains('\n') { record.lines().map(str::trim_ascii).collect() } else { record.into() }
}

struct HeaderVisitor<'a> {
    header: Header<'a>,
    received_at: u64,
}

impl<'a> HeaderVisitor<'a> {
    fn read_member(&mut self, name: &str, value: &'a RawValue) {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        let text = || serde_json::from_str(value.get()).map_or_else(|_| Cow::default(), |Text(text)| text);
        if is("category") {
            self.header.category = text();
        } else if is("resourceId") {
            self.header.resource = text();
        } else if is("level") {
            self.header.level = logs::level::of_value(text().as_bytes());
        } else if is("time") || self.header.time_ns.is_none() && (is("timestamp") || is("timeGenerated")) {
            let utc = TimeZone::UTC;
            let time_ns = american_time_ns(&text()).or_else(|| {
                time::in_field(text().as_bytes())?.resolve(Some(&utc), &utc, Reference::of_receipt(self.received_at))
            });
            self.header.time_ns = time_ns.or(self.header.time_ns);
        }
    }
}

impl<'a> serde::de::Visitor<'a> for &mut HeaderVisitor<'a> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: serde::de::MapAccess<'a>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some((Text(name), value)) = members.next_entry()? {
            self.read_member(&name, value);
        }
        Ok(())
    }
}
