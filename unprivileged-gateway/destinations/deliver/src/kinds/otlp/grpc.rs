//! Unary gRPC calls with messages that are already encoded.
//!
//! The WAL holds OTLP requests as their senders wrote them, so nothing is decoded or encoded on the way to a backend.
//! A unary call is one HTTP/2 request. Its body is a compression flag, a four-byte length, and the message.

use super::protocol::{self, OtlpHttp};
use crate::body::Body;
use crate::connection::Attempt;
use crate::http_protocol::{HttpProtocol, HttpRequest};
use crate::response::known::Backend;
use crate::response::{Response, TOO_LONG};
use http::HeaderValue;
use http::header::{CONTENT_TYPE, TE};
use net::http::{NoReply, RESPONSE_BYTES_MAX, Reply};
use retry::{Failure, Meaning, Status};
use std::io::Read;
use tonic::Code;

pub(super) struct GrpcMethod {
    url: String,
    /// The compression and the backends' phrases are the same as over HTTP.
    http: OtlpHttp,
}

impl GrpcMethod {
    pub(super) fn new(endpoint: &str, http: OtlpHttp) -> GrpcMethod {
        let endpoint = endpoint.split('?').next().unwrap_or_default();
        GrpcMethod { url: config::destination::with_path(endpoint, protocol::grpc_path(http.signal)), http }
    }
}

impl HttpProtocol for GrpcMethod {
    fn request(&self, body: Body, _: Attempt) -> Result<HttpRequest, NoReply> {
        let encoding = self.http.encoding();
        let message = protocol::compress(self.http.compression, body).map_err(NoReply::not_sent)?;
        let length = u32::try_from(message.len()).map_err(NoReply::not_sent)?.to_be_bytes();
        let framed = [&[u8::from(encoding.is_some())], &length[..], &message].concat();

        let mut request = HttpRequest::new("application/grpc", framed.into())
            .with_header(TE, "trailers")
            // Servers respond in the encoding of the request.
            .with_header("grpc-accept-encoding", "gzip,zstd,identity");
        if let Some(name) = encoding {
            request = request.with_header("grpc-encoding", name);
        }
        Ok(HttpRequest { url: Some(self.url.clone()), ..request })
    }

    fn backends(&self) -> &'static [Backend] {
        self.http.backends()
    }

    fn is_grpc(&self) -> bool {
        true
    }

    fn url_advice(&self) -> String {
        self.http.url_advice()
    }

    fn response(&self, reply: &Reply, _: u64, _: &[String]) -> Response {
        interpret(reply, &self.http)
    }
}

fn interpret(reply: &Reply, backend: &OtlpHttp) -> Response {
    let content_type = reply.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_grpc = reply.status == 200 && content_type.is_some_and(|kind| kind.starts_with(b"application/grpc"));
    let unusable = |why: &str| Response {
        // The response is at fault, not the records.
        meaning: Meaning::Failed(Failure::ServerError),
        ..Response::new(Status::Grpc(Code::Internal as u8), why.as_bytes(), &[])
    };
    match tonic::Status::from_header_map(&reply.headers) {
        Some(status) if status.code() != Code::Ok => {
            let response =
                Response::new(Status::Grpc(status.code() as u8), status.message().as_bytes(), backend.backends());
            Response { retry_after: protocol::retry_info(status.details()), ..response }
        }
        Some(_) => match read_message(reply) {
            Ok(message) => {
                let mut response = Response::new(Status::Grpc(0), b"", &[]);
                protocol::read_partial_success(&mut response, &message);
                response
            }
            Err(why) => unusable(why),
        },
        None if is_grpc && reply.body.len() >= RESPONSE_BYTES_MAX => unusable(TOO_LONG),
        None if is_grpc => unusable("the response has no gRPC status; a proxy may have removed its trailers"),
        // This is another server, or the error page of a proxy.
        None => {
            let mut response = Response::http(reply, None, &[]);
            if response.meaning == Meaning::Success {
                response.refuse("the response is not gRPC; set `protocol: http`, or use the backend's gRPC port");
            }
            response
        }
    }
}

fn read_message(reply: &Reply) -> Result<Vec<u8>, &'static str> {
    let missing = "the response contains no message";
    let damaged = "the response cannot be decompressed";
    let ([is_compressed, length @ ..], rest) = reply.body.split_first_chunk::<5>().ok_or(missing)?;
    let message = rest.get(..u32::from_be_bytes(*length) as usize).ok_or(missing)?;
    let reader: Box<dyn Read> = match (is_compressed, reply.headers.get("grpc-encoding").map(HeaderValue::as_bytes)) {
        (0, _) => return Ok(message.to_vec()),
        (_, Some(b"gzip")) => Box::new(flate2::read::GzDecoder::new(message)),
        (_, Some(b"zstd")) => Box::new(zstd::Decoder::with_buffer(message).map_err(|_| damaged)?),
        _ => return Err(damaged),
    };
    let mut plain = Vec::new();
    reader.take(RESPONSE_BYTES_MAX as u64 + 1).read_to_end(&mut plain).map_err(|_| damaged)?;
    if plain.len() > RESPONSE_BYTES_MAX { Err(TOO_LONG) } else { Ok(plain) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Compression;

    fn respond(status: u16, headers: &[(&'static str, &'static str)], body: Vec<u8>) -> Response {
        let header = |(name, value): &(&str, &'static str)| {
            (name.parse().expect("invalid header name"), HeaderValue::from_static(value))
        };
        let headers = [("content-type", "application/grpc")].iter().chain(headers).map(header).collect();
        interpret(
            &Reply { status, headers, body },
            &OtlpHttp { signal: model::signal::Signal::Logs, compression: Compression::None },
        )
    }

    fn framed(compression: Compression, message: &[u8]) -> Vec<u8> {
        let message =
            protocol::compress(compression, Body::Plain(message.to_vec().into())).expect("compression failed");
        [&[u8::from(compression != Compression::None)], &(message.len() as u32).to_be_bytes()[..], &message].concat()
    }

    #[test]
    fn a_partial_success_is_read_in_every_encoding() {
        for (compression, name) in
            [(Compression::None, "gzip"), (Compression::Gzip, "gzip"), (Compression::Zstd, "zstd")]
        {
            let response =
                respond(200, &[("grpc-status", "0"), ("grpc-encoding", name)], framed(compression, &[10, 2, 8, 3]));
            assert_eq!((response.meaning, response.rejected), (Meaning::Success, 3), "{compression:?}");
        }
    }

    #[test]
    fn an_incomplete_response_confirms_nothing() {
        let ok = ("grpc-status", "0");
        let gzip = ("grpc-encoding", "gzip");
        for (response, expected) in [
            (respond(200, &[], framed(Compression::None, b"")), "no gRPC status"),
            (respond(200, &[ok], Vec::new()), "no message"),
            (respond(200, &[ok], vec![0, 0, 0, 0, 9, 1]), "no message"),
            (respond(200, &[ok], framed(Compression::Gzip, b"")), "cannot be decompressed"),
            (respond(200, &[ok, gzip], framed(Compression::Gzip, &vec![0; 5 << 20])), "longer than"),
            (respond(200, &[("grpc-status", "14"), ("grpc-message", "no%20upstream")], Vec::new()), "no upstream"),
            (respond(503, &[], b"down".into()), "down"),
        ] {
            assert!(response.meaning != Meaning::Success && response.message.contains(expected), "{expected}");
        }
    }
}
