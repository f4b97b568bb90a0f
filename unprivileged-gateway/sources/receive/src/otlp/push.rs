//! Receives the profiles that Pyroscope's SDKs and Alloy send with `push.v1`, over Connect or gRPC.
//!
//! A request has series, each with labels and pprof profiles. Each profile is stored like a pulled one, so it reaches
//! every destination of profiles. It is not parsed here; the backend rejects an invalid one, which is then quarantined.

use super::request::ReceiverContext;
use crate::listener::body::RequestMemory;
use crate::listener::errors::RequestError;
use model::proto::pyroscope::{label_pair, push_request, raw_profile_series, raw_sample};
use model::wire::{Fields, Value, WireError};
use store::enrich::Sender;
use store::intake::FrameSink;
use store::profiles::{self, LabelledProfile};
use telemetry::source::Source;

pub(super) const PATH: &str = "/push.v1.PusherService/Push";

/// An upper bound on the memory that a profile needs in addition to its bytes, while it waits for its sync.
const PROFILE_BYTES: u64 = 4 << 10;
const LABEL_BYTES: u64 = size_of::<(String, String)>() as u64;
/// The labels are stored in the header of a frame, which has room for twice this size.
const LABELS_BYTES_MAX: usize = 32 << 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

impl<I: FrameSink> ReceiverContext<I> {
    /// Resolves once all profiles of a `PushRequest` are synced.
    pub(super) async fn offer_push(
        &self,
        source: Source,
        sender: Sender,
        tenant: &str,
        request: &[u8],
        mut memory: RequestMemory,
    ) -> Result<(), RequestError> {
        memory.grow(memory_to_read(request).map_err(malformed)?).await?;
        let profiles = read(request)?;
        self.store_profiles(source, sender, tenant, profiles, request.len(), memory).await
    }
}

/// Returns the body of a Connect error. Clients decide by its code whether they try again.
pub(super) fn connect_error(error: &RequestError) -> String {
    let code = if error.retry_after().is_some() { "unavailable" } else { "invalid_argument" };
    serde_json::json!({ "code": code, "message": error.message() }).to_string()
}

fn malformed(error: WireError) -> RequestError {
    RequestError::Malformed(format!("invalid push.v1 request: {}", error.text()))
}

/// Every profile gets a copy of the labels of its series, so a small request can need much memory.
fn memory_to_read(request: &[u8]) -> Result<u64, WireError> {
    let mut total = 0_u64;
    for series in fields(request, push_request::SERIES) {
        let series = series?;
        let mut label_bytes = 0;
        for pair in fields(series, raw_profile_series::LABELS) {
            label_bytes += LABEL_BYTES + pair?.len() as u64;
        }
        total = total.saturating_add(label_bytes);
        for sample in fields(series, raw_profile_series::SAMPLES) {
            total = total.saturating_add(PROFILE_BYTES + label_bytes + sample?.len() as u64);
        }
    }
    Ok(total)
}

/// Returns the profiles of a request, without the empty ones.
fn read(request: &[u8]) -> Result<Vec<LabelledProfile>, RequestError> {
    let mut found = Vec::new();
    for series in fields(request, push_request::SERIES) {
        let series = series.map_err(malformed)?;
        let labels = labels_of(series).map_err(malformed)?;
        let bytes: usize = labels.iter().map(|(name, value)| LABEL_BYTES as usize + name.len() + value.len()).sum();
        if bytes > LABELS_BYTES_MAX {
            return Err(RequestError::Malformed("the labels of a series exceed 32 KiB; shorten them".to_owned()));
        }
        for sample in fields(series, raw_profile_series::SAMPLES) {
            let raw = sample.and_then(|sample| last(sample, raw_sample::RAW_PROFILE)).map_err(malformed)?;
            if !raw.is_empty() {
                found.push(LabelledProfile { labels: labels.clone(), gzip: compressed(raw)? });
            }
        }
    }
    Ok(found)
}

fn labels_of(series: &[u8]) -> Result<Vec<(String, String)>, WireError> {
    let text = |pair, number| last(pair, number).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let mut labels = Vec::new();
    for pair in fields(series, raw_profile_series::LABELS) {
        let pair = pair?;
        labels.push((text(pair, label_pair::NAME)?, text(pair, label_pair::VALUE)?));
    }
    Ok(labels)
}

fn compressed(profile: &[u8]) -> Result<Vec<u8>, RequestError> {
    if profile.starts_with(&GZIP_MAGIC) {
        return Ok(profile.to_vec());
    }
    profiles::gzip(profile).map_err(|error| RequestError::Unready(format!("cannot compress the profile: {error}")))
}

/// Returns the contents of the length-delimited fields with this number.
fn fields(message: &[u8], number: u32) -> impl Iterator<Item = Result<&[u8], WireError>> {
    Fields(message).filter_map(move |field| match field {
        Ok((found, Value::Bytes(content))) if found == number => Some(Ok(content)),
        Ok((found, _)) if found == number => Some(Err(WireError::Type)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

/// Returns the value of a field that is not repeated.
fn last(message: &[u8], number: u32) -> Result<&[u8], WireError> {
    fields(message, number).try_fold(&[][..], |_, content| content)
}
