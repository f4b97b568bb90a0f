//! Interprets a backend's response with [`known`] and the status table of `retry`, and describes it for users.
//!
//! The body is untrusted. It is shown as one line of bounded length, with the destination's secrets masked.

pub(crate) mod confirmation;
pub(crate) mod known;

use config::SecretMask;
use http::HeaderMap;
use known::{Backend, Effect, Known};
use net::http::{NoReply, RESPONSE_BYTES_MAX, Reply, Stage, one_line};
use retry::{Cause, Failed, Failure, Invalid, Meaning, Status};
use std::time::{Duration, SystemTime};
use xxhash_rust::xxh3::xxh3_64;

/// How much of a body is searched for phrases.
const SEARCHED_BYTES: usize = 64 << 10;
/// A body up to this size, such as `OK`, is not a web page, although some frameworks label it as HTML.
const WORD_BYTES_MAX: usize = 16;
/// The value of [`Response::rejected`] if a response reports rejected records without their number.
const UNCOUNTED: u64 = u64::MAX;
pub(crate) const TOO_LONG: &str = "the response is longer than 4 MiB";

#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) status: Status,
    pub(crate) meaning: Meaning,
    /// The documented response that it is, if any.
    pub(crate) known: Option<&'static Known>,
    /// What it says about the request if its meaning is [`Meaning::Invalid`].
    pub(crate) invalid: Invalid,
    pub(crate) retry_after: Option<Duration>,
    /// The backend's own text. It is not masked, so it must not be shown.
    pub(crate) message: String,
    /// Whether the body was too long to be read to its end. Such a response confirms no record.
    pub(crate) is_truncated: bool,
    /// The description for users: the status, the URL and the message. It is empty for a success without a
    /// message.
    pub(crate) text: String,
    /// The number of records that an OTLP backend rejected in a partial success.
    pub(crate) rejected: u64,
    /// Whether it accepts all records, and has a message about them.
    pub(crate) is_warning: bool,
    /// How far the request got.
    pub(crate) stage: Stage,
}

impl Response {
    pub(crate) fn new(status: Status, message: &[u8], backends: &[Backend]) -> Response {
        let message = String::from_utf8_lossy(message).into_owned();
        let searched = if is_binary(&message) { "" } else { &message[..message.floor_char_boundary(SEARCHED_BYTES)] };
        let known = Known::find(backends, status, searched);
        let meaning = known.and_then(Known::meaning).unwrap_or_else(|| status.meaning(searched));
        let invalid = match known.map(|known| known.effect) {
            Some(Effect::Invalid(_, invalid)) => invalid,
            _ => Invalid::default(),
        };
        Response {
            status,
            meaning,
            known,
            invalid,
            retry_after: None,
            message,
            is_truncated: false,
            text: String::new(),
            rejected: 0,
            is_warning: false,
            stage: Stage::Sent,
        }
    }

    /// Returns the success of a protocol other than HTTP.
    pub(crate) fn stored() -> Response {
        Response { meaning: Meaning::Success, ..Response::new(Status::Other, b"", &[]) }
    }

    /// Returns the failure of a protocol other than HTTP. `text` is shown to users, so it must contain no secret.
    pub(crate) fn failure(failure: Failure, text: &str) -> Response {
        let response = Response::new(Status::Other, text.as_bytes(), &[]);
        Response { meaning: Meaning::Failed(failure), text: one_line(text.as_bytes()), ..response }
    }

    pub(crate) fn none(NoReply { text, stage }: NoReply) -> Response {
        let status = if stage == Stage::Sent { Status::NoResponse } else { Status::NotSent };
        Response { stage, ..Response::new(status, text.as_bytes(), &[]) }
    }

    /// `message` is the text in the body, if the protocol wraps it.
    pub(crate) fn http(reply: &Reply, message: Option<&[u8]>, backends: &[Backend]) -> Response {
        let is_page = is_web_page(&reply.headers, &reply.body);
        let status = if is_page { Status::WebPage(reply.status) } else { Status::Http(reply.status) };
        let text = if is_page { &reply.body[..] } else { message.unwrap_or(&reply.body) };
        let mut response = Response::new(status, text, backends);
        if is_page {
            response.message = title(&response.message);
        }

        let is_redirect = (300..400).contains(&reply.status);
        if is_redirect && let Some(location) = reply.headers.get(http::header::LOCATION) {
            let location = String::from_utf8_lossy(location.as_bytes());
            response.message = format!("redirected to {location} (if that is the backend, configure that URL)");
        } else if is_page && reply.status < 300 {
            response.message = format!("received a web page instead of a backend response: {}", response.message);
        }
        if reply.body.len() >= RESPONSE_BYTES_MAX {
            response.mark_truncated();
        }
        Response { retry_after: retry_after(&reply.headers, SystemTime::now()), ..response }
    }

    fn mark_truncated(&mut self) {
        self.is_truncated = true;
        if self.meaning == Meaning::Success {
            self.refuse(TOO_LONG);
        } else if self.known.is_some_and(|known| known.effect == Effect::Named) {
            // A smaller request gets a shorter list of rejected entries.
            self.meaning = Meaning::Failed(Failure::TooLarge);
        }
    }

    /// Turns a success into a refusal, because the response shows that nothing was stored.
    pub(crate) fn refuse(&mut self, why: &str) {
        self.meaning = Meaning::Failed(Failure::Refused);
        self.message = why.to_owned();
    }

    pub(crate) fn is_plain_success(&self) -> bool {
        self.meaning == Meaning::Success && self.rejected == 0
    }

    /// Adds what OTLP's partial success says. Some versions of Mimir name an error there, and count no record.
    pub(crate) fn note_partial_success(&mut self, rejected: u64, message: String, backends: &[Backend]) {
        // The same text comes with status 400 if the backend rejects the whole request.
        self.known = Response::new(Status::Http(400), message.as_bytes(), backends).known;
        let effect = self.known.map(|known| known.effect);
        let names_error = matches!(effect, Some(Effect::Invalid(_, invalid)) if invalid.cause != Cause::Extras);
        self.rejected = if rejected == 0 && names_error { UNCOUNTED } else { rejected };
        self.is_warning = self.rejected == 0 && !message.is_empty();
        self.message = message;
    }

    /// Whether a success may have stored some of the `items` of its request.
    pub(crate) fn is_any_stored(&self, items: u64) -> bool {
        self.rejected < items || self.rejected == UNCOUNTED
    }

    /// Sets [`Response::text`].
    pub(crate) fn describe(&mut self, url: &str, mask: &SecretMask) {
        let url = config::mask_url(url);
        let message = one_line(mask.apply(&self.message).as_bytes());
        self.text = match self.status {
            Status::Http(status) | Status::WebPage(status) => format!("HTTP {status} from {url}: {message}"),
            Status::Grpc(code) => format!("gRPC {:?} from {url}: {message}", tonic::Code::from(i32::from(code))),
            Status::NoResponse | Status::NotSent if message.contains(&url) => message,
            Status::NoResponse | Status::NotSent | Status::Other => format!("{url}: {message}"),
        };
        if self.rejected == UNCOUNTED {
            self.text += "; it has stored an unknown part of these records";
        }
        if let Some(known) = self.known.filter(|known| !known.cure.is_empty()) {
            self.text += &format!(" (to end this, {})", known.cure);
        }
    }

    /// Returns the HTTP or gRPC status for metrics, or -1 if there was no response.
    pub(crate) fn status_number(&self) -> i32 {
        match self.status {
            Status::Http(status) | Status::WebPage(status) => status.into(),
            Status::Grpc(code) => code.into(),
            // Dashboards count every status outside of 2xx as an error.
            Status::Other if self.meaning == Meaning::Success => 204,
            Status::NoResponse | Status::NotSent | Status::Other => -1,
        }
    }

    /// Describes a failure for the retry engine, with a hash by which it recognises the same response again.
    pub(crate) fn failed(&self, failure: Failure) -> Failed {
        // Addresses, times and request ids differ from one response to the next.
        let words = self.message.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.contains(char::is_numeric));
        let response = xxh3_64(words.collect::<String>().as_bytes()) ^ self.status_number() as u64;
        let is_general = self.known.is_some_and(|known| matches!(known.effect, Effect::Waits(_)));
        Failed { failure, retry_after: self.retry_after, response, is_general }
    }

    /// Returns the reason under which the records rejected by this response are counted.
    pub(crate) fn reason(&self) -> &'static str {
        match self.meaning {
            Meaning::Success => "partly_stored",
            Meaning::Invalid(reason) => reason,
            Meaning::Failed(Failure::Refused) => "refused",
            Meaning::Failed(Failure::TooLarge) => "too_large",
            Meaning::Failed(Failure::ServerError) => "server_error",
            Meaning::Failed(Failure::Limited) => "limited",
            Meaning::Failed(Failure::Unavailable | Failure::Unreachable) => "unavailable",
        }
    }
}

/// No backend reports an error in binary data. It is probably a copy of the request, whose records may have any phrase.
pub(crate) fn is_binary(message: &str) -> bool {
    message.bytes().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

/// No backend confirms a push with HTML or XML, so such a body comes from a proxy or from the wrong server.
fn is_web_page(headers: &HeaderMap, body: &[u8]) -> bool {
    let content_type = headers.get(http::header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_labelled = content_type.is_some_and(|text| text.to_ascii_lowercase().contains("html"));
    let text = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body).trim_ascii();
    // A protobuf message can begin with a line feed and a length that reads as `<`, but then it does not end with `>`.
    let is_markup = matches!(text, [b'<', b'!' | b'?' | b'a'..=b'z' | b'A'..=b'Z', .., b'>']);
    let is_protobuf = content_type.is_some_and(|text| text.contains("proto"));
    let is_word_or_json = text.len() <= WORD_BYTES_MAX || text.starts_with(b"{");
    (is_markup && !is_protobuf) || (is_labelled && !is_word_or_json)
}

/// Returns the title of a page, or its text without tags if it has no title. Text before the first tag is kept, because
/// the client puts the name of a proxy there.
fn title(page: &str) -> String {
    let (prefix, page) = page.split_at(page.find('<').unwrap_or(0));
    let lower = page.to_ascii_lowercase();
    let title = lower.find("<title").and_then(|start| page.get(start..start + lower[start..].find("</title")?));
    let text = title.unwrap_or(page).split('<').map(|tag| tag.split_once('>').map_or(tag, |(_, text)| text));
    let text = std::iter::once(prefix.trim_start_matches('\u{feff}')).chain(text);
    text.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?.trim();
    let until = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
    value.parse().ok().map(Duration::from_secs).or_else(until)
}

#[cfg(test)]
mod tests;
