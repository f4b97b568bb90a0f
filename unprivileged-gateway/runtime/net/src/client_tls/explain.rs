//! Turns OpenSSL's errors and a server's TLS alerts into the reason and the remedy.

use super::{HandshakeError, HandshakeFailure};
use openssl::error::ErrorStack;
use openssl::ssl;
use std::io;

/// Codes of OpenSSL's `SSL_R` list.
const PACKET_LENGTH_TOO_LONG: i32 = 198;
const UNSUPPORTED_PROTOCOL: i32 = 258;
const WRONG_VERSION_NUMBER: i32 = 267;
const UNEXPECTED_EOF: i32 = 294;
/// OpenSSL reports a received alert as this code plus the alert's number.
const ALERT: i32 = 1000;

const CLOSED: &str = "the server closed the connection during the TLS handshake; check that this port uses \
    TLS, and whether it needs `tls.server_name` or a client certificate";
const NO_COMMON_VERSION: &str = "the server supports none of the allowed TLS versions; for a server that only supports \
                                 TLS 1.0 or 1.1, set `tls.min_version: TLS10`";

/// Explains a TLS error on an established connection, and returns `None` for any other error. With TLS 1.3 a server
/// rejects a client certificate only after the client has finished the handshake.
pub fn explain(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref::<ssl::Error>()?.ssl_error().map(of_stack)
}

pub(super) fn of_handshake(error: &ssl::Error) -> HandshakeError {
    let text = match (error.ssl_error(), error.io_error()) {
        (Some(stack), _) => of_stack(stack),
        (None, Some(io)) if io.kind() != io::ErrorKind::ConnectionReset => format!("the TLS handshake failed: {io}"),
        (None, _) => CLOSED.into(),
    };
    let has_eof = |stack: &ErrorStack| stack.errors().iter().any(|error| error.reason_code() == UNEXPECTED_EOF);
    let kind = if error.ssl_error().is_none_or(has_eof) { HandshakeFailure::CutOff } else { HandshakeFailure::Other };
    HandshakeError { text, kind }
}

pub(super) fn of_stack(stack: &ErrorStack) -> String {
    let known = stack.errors().iter().find_map(|error| match error.reason_code() {
        WRONG_VERSION_NUMBER | PACKET_LENGTH_TOO_LONG => Some("this port does not speak TLS; try `http://`"),
        UNSUPPORTED_PROTOCOL => Some(NO_COMMON_VERSION),
        UNEXPECTED_EOF => Some(CLOSED),
        code => of_alert(code - ALERT),
    });
    let reason = || stack.errors().first().and_then(|error| error.reason()).unwrap_or("unknown reason");
    known.map_or_else(|| format!("TLS failed: {}", reason()), str::to_owned)
}

/// Explains a TLS alert, numbered as in RFC 8446, section 6.
fn of_alert(number: i32) -> Option<&'static str> {
    Some(match number {
        40 | 71 => {
            "the server refused the TLS handshake; it may require a client certificate (`tls.cert_file` and \
             `tls.key_file`), or offer only old cipher suites, which `tls.min_version: TLS10` enables"
        }
        42..=44 | 46 | 49 | 51 => {
            "the server rejected the client certificate, or requires one; check `tls.cert_file` and `tls.key_file`"
        }
        45 => "the server rejected the client certificate as expired; renew `tls.cert_file`",
        48 => "the server does not trust the CA of the client certificate; check `tls.cert_file`",
        70 => NO_COMMON_VERSION,
        80 => "the server reported an internal TLS error; it may have no certificate for this `tls.server_name`",
        112 => "the server has no certificate for this name; set `tls.server_name`",
        116 => "the server requires a client certificate; set `tls.cert_file` and `tls.key_file`",
        120 => "the server does not support the offered HTTP version; check whether this port is for gRPC or for HTTP",
        _ => return None,
    })
}
