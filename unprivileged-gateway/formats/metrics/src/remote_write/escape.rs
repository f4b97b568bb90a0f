//! Escapes the names of families and of the labels of exemplars, for a receiver that accepts only legacy names.

use super::{put_label, read_label};
use crate::series::{Part, parts, put_family};
use model::names::Names;
use model::proto::remote_write::{exemplar, time_series};
use model::wire::{self, Fields, Value, WireError};
use std::borrow::Cow;

/// Escapes a family's name. `field` is the encoded metadata with its key and length.
pub(super) fn family(field: &[u8], names: Names) -> Cow<'_, [u8]> {
    if names != Names::Utf8
        && let Some(Ok(Part::Family(family))) = parts(field).next()
        && let Cow::Owned(name) = names.metric(family.name)
    {
        let mut escaped = Vec::new();
        put_family(&mut escaped, &name, family.kind, family.help, family.unit);
        return Cow::Owned(escaped);
    }
    Cow::Borrowed(field)
}

/// Escapes the exemplar label names of a `prometheus.TimeSeries` with `count` exemplars. Its own labels are unchanged.
#[inline]
pub(super) fn exemplars(series: &[u8], count: u32, names: Names) -> Result<Cow<'_, [u8]>, WireError> {
    if count == 0 || names == Names::Utf8 {
        return Ok(Cow::Borrowed(series));
    }
    let mut escaped = Vec::with_capacity(series.len());
    replace_field(&mut escaped, series, time_series::EXEMPLARS, |out, exemplar| {
        let start = wire::open(out, time_series::EXEMPLARS);
        replace_field(out, exemplar, exemplar::LABELS, |out, label| {
            read_label(label).map(|(name, value)| put_label(out, &names.label(name), value))
        })?;
        wire::close(out, start);
        Ok(())
    })?;
    Ok(Cow::Owned(escaped))
}

/// Copies a message, except that `write` writes each field with this number.
fn replace_field(
    out: &mut Vec<u8>,
    message: &[u8],
    number: u32,
    write: impl Fn(&mut Vec<u8>, &[u8]) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let mut fields = Fields(message);
    loop {
        let before = fields.0;
        match fields.next().transpose()? {
            None => return Ok(()),
            Some((found, Value::Bytes(content))) if found == number => write(out, content)?,
            Some(_) => out.extend_from_slice(&before[..before.len() - fields.0.len()]),
        }
    }
}
