//! OTLP over HTTP: request paths, compression and response messages.

use crate::body::Body;
use crate::connection::Attempt;
use crate::http_protocol::{HttpProtocol, HttpRequest, PROTOBUF};
use crate::response::Response;
use crate::response::known::Backend;
use bytes::Bytes;
use config::Compression;
use http::header::CONTENT_ENCODING;
use model::signal::Signal;
use net::http::{NoReply, Reply};
use prost::Message;
use std::io::Write;
use std::time::Duration;
use tonic_types::pb::{RetryInfo, Status as RpcStatus};

/// The maximum size of a request that combines several frames. gRPC receivers refuse more than 4 MiB by default.
pub(crate) const REQUEST_BYTES: usize = 3 << 20;

/// Loki, Mimir and Prometheus have OTLP endpoints too.
const BACKENDS: &[Backend] = &[Backend::Tempo, Backend::LokiOtlp, Backend::Loki, Backend::Mimir, Backend::Prometheus];

pub(crate) struct OtlpHttp {
    pub(crate) signal: Signal,
    pub(crate) compression: Compression,
}

impl OtlpHttp {
    /// Returns the name of the compression in a header.
    pub(super) fn encoding(&self) -> Option<&'static str> {
        match self.compression {
            Compression::None => None,
            Compression::Gzip => Some("gzip"),
            Compression::Zstd => Some("zstd"),
        }
    }
}

impl HttpProtocol for OtlpHttp {
    fn request(&self, body: Body, _: Attempt) -> Result<HttpRequest, NoReply> {
        let request = HttpRequest::new(PROTOBUF, compress(self.compression, body).map_err(NoReply::not_sent)?);
        match self.encoding() {
            Some(name) => Ok(request.with_header(CONTENT_ENCODING, name)),
            None => Ok(request),
        }
    }

    fn backends(&self) -> &'static [Backend] {
        BACKENDS
    }

    fn error_message(&self, body: &[u8]) -> Option<String> {
        Some(RpcStatus::decode(body).ok()?.message).filter(|message| !message.is_empty())
    }

    fn read_success(&self, response: &mut Response, reply: &Reply, _: u64) -> bool {
        read_partial_success(response, &reply.body)
    }

    fn url_advice(&self) -> String {
        let signal = self.signal;
        format!("the endpoint and `protocol`, and remove {signal} from `signals` if the backend does not support them")
    }
}

pub(crate) fn grpc_path(signal: Signal) -> &'static str {
    match signal {
        Signal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        Signal::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        Signal::Profiles => "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export",
        Signal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    }
}

pub(crate) fn http_url(endpoint: &str, signal: Signal) -> String {
    let version = if signal == Signal::Profiles { "v1development" } else { "v1" };
    config::destination::with_path(endpoint, &format!("/{version}/{}", signal.name()))
}

/// Whether a body begins with the magic number of this compression.
pub(crate) fn is_compressed_with(compression: Compression, body: &[u8]) -> bool {
    match compression {
        Compression::None => false,
        Compression::Gzip => body.starts_with(b"\x1f\x8b"),
        Compression::Zstd => body.starts_with(b"\x28\xb5\x2f\xfd"),
    }
}

pub(crate) fn compress(compression: Compression, body: Body) -> std::io::Result<Bytes> {
    let request = match body {
        Body::Plain(request) => request,
        Body::Compressed(compressed) => return Ok(compressed),
    };
    match compression {
        Compression::None => Ok(request),
        Compression::Gzip => {
            let mut out =
                flate2::write::GzEncoder::new(Vec::with_capacity(request.len() / 4), flate2::Compression::fast());
            out.write_all(&request)?;
            Ok(out.finish()?.into())
        }
        Compression::Zstd => Ok(zstd::bulk::compress(&request, 1)?.into_boxed_slice().into()),
    }
}

/// The response to an export, which has the same shape for every signal.
#[derive(Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

/// Some receivers respond in OTLP's JSON encoding, whatever the request's.
fn partial_success_in_json(body: &[u8]) -> Option<PartialSuccess> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    let members = body.get("partialSuccess").or_else(|| body.get("partial_success"))?.as_object()?;
    let member = |prefix: &str| members.iter().find(|(name, _)| name.starts_with(prefix)).map(|(_, value)| value);
    let rejected = member("rejected").and_then(|count| count.as_i64().or_else(|| count.as_str()?.parse().ok()));
    let error_message = member("error").and_then(serde_json::Value::as_str).unwrap_or_default().to_owned();
    Some(PartialSuccess { rejected: rejected.unwrap_or_default(), error_message })
}

/// Adds the number of rejected records to a success. Returns whether the body is an export response that has one.
pub(crate) fn read_partial_success(response: &mut Response, body: &[u8]) -> bool {
    let partial = ExportResponse::decode(body).ok().and_then(|body| body.partial_success);
    let Some(partial) = partial.or_else(|| partial_success_in_json(body)) else { return false };
    response.note_partial_success(partial.rejected.max(0) as u64, partial.error_message, BACKENDS);
    true
}

pub(crate) fn retry_info(details: &[u8]) -> Option<Duration> {
    let details = RpcStatus::decode(details).ok()?.details;
    let info = details.iter().find(|any| any.type_url.ends_with("google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(&info.value[..]).ok()?.retry_delay?;
    Some(Duration::new(u64::try_from(delay.seconds).ok()?, u32::try_from(delay.nanos).ok()?.min(999_999_999)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::wire::put_bytes;

    fn status_with_delay(seconds: i64, nanos: i32) -> Vec<u8> {
        let mut info = RetryInfo::default();
        let delay = info.retry_delay.get_or_insert_default();
        delay.seconds = seconds;
        delay.nanos = nanos;
        let mut detail = Vec::new();
        put_bytes(&mut detail, 1, b"type.googleapis.com/google.rpc.RetryInfo");
        put_bytes(&mut detail, 2, &info.encode_to_vec());
        let mut status = Vec::new();
        put_bytes(&mut status, 3, &detail);
        status
    }

    #[test]
    fn a_negative_retry_delay_is_ignored() {
        assert_eq!(retry_info(&status_with_delay(2, 5)), Some(Duration::new(2, 5)));
        assert_eq!(retry_info(&status_with_delay(-2, 0)), None);
        assert_eq!(retry_info(&status_with_delay(0, -5)), None);
    }
}
