//! A scripted target, which responds to the n-th request with the n-th step of a script.
//!
//! A script is a text file. A line `=== WORDS` begins a step, and the following lines are its exact body:
//!
//! ```text
//! # Lines before the first step are comments.
//! === text
//! up_since 1
//! === 503
//! === openmetrics gzip delay=200ms
//! up_since 1 <+1500ms>
//! # EOF
//! ```
//!
//! The words are a status, `gzip`, `delay=NUMBERms`, `base64` for a binary body, and the content type as `text`,
//! `openmetrics` or `type=REST OF THE LINE`. By default there is no content type. `<+1500ms>` becomes a time relative
//! to the start of the process, in the unit of the format. Each scraper, identified by its user agent, gets the steps
//! in order, and then the last one repeatedly. A scraper must not send concurrent requests.

use crate::wire::base64_decode;
use anyhow::{Context, anyhow};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use std::io::Write;
use std::time::Duration;

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptedResponse {
    pub status: u16,
    pub content_type: Option<String>,
    pub gzip: bool,
    pub delay: Duration,
    /// The body as it is sent, after compression.
    pub body: Bytes,
}

/// The responses of one target. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    pub name: String,
    steps: Vec<ScriptedResponse>,
}

impl Script {
    /// Parses a script. Times in bodies are relative to `start_ms`, in Unix milliseconds. An error names its line.
    pub fn read(name: &str, text: &str, start_ms: i64) -> anyhow::Result<Script> {
        let mut steps = Vec::new();
        let mut open: Option<(usize, &str, String)> = None;
        for (number, line) in text.split_inclusive('\n').enumerate() {
            match (line.strip_prefix("=== "), &mut open) {
                (Some(words), _) => {
                    if let Some((at, words, body)) = open.replace((number + 1, words.trim(), String::new())) {
                        steps.push(step(words, &body, start_ms).map_err(|e| anyhow!("{name}, line {at}: {e}"))?);
                    }
                }
                (None, Some((_, _, body))) => body.push_str(line),
                (None, None) => {}
            }
        }
        let Some((at, words, body)) = open else { return Err(anyhow!("{name}: no line begins with `=== `")) };
        steps.push(step(words, &body, start_ms).map_err(|e| anyhow!("{name}, line {at}: {e}"))?);
        Ok(Script { name: name.to_owned(), steps })
    }

    pub fn count(&self) -> usize {
        self.steps.len()
    }

    /// Returns the step for a scraper's n-th request, counted from 0.
    pub fn step(&self, n: usize) -> &ScriptedResponse {
        &self.steps[n.min(self.steps.len() - 1)]
    }
}

fn step(words: &str, body: &str, start_ms: i64) -> anyhow::Result<ScriptedResponse> {
    let mut step =
        ScriptedResponse { status: 200, content_type: None, gzip: false, delay: Duration::ZERO, body: Bytes::new() };
    let (words, content_type) = match words.split_once("type=") {
        Some((words, content_type)) => (words, Some(content_type.to_owned())),
        None => (words, None),
    };
    step.content_type = content_type;
    let mut base64 = false;
    for word in words.split_whitespace() {
        match (word, word.parse(), word.strip_prefix("delay=").and_then(|d| d.strip_suffix("ms"))) {
            (_, Ok(status), _) => step.status = status,
            (_, _, Some(delay)) => {
                step.delay = Duration::from_millis(delay.parse().map_err(|e| anyhow!("{word}: {e}"))?)
            }
            ("text", ..) => step.content_type = Some(TEXT.into()),
            ("openmetrics", ..) => step.content_type = Some(OPENMETRICS.into()),
            ("gzip", ..) => step.gzip = true,
            ("base64", ..) => base64 = true,
            _ => {
                return Err(anyhow!(
                    "unknown word `{word}`; write a status, text, openmetrics, type=..., gzip, base64 or delay=...ms"
                ));
            }
        }
    }
    let raw = if base64 {
        let encoded: Vec<u8> = body.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
        base64_decode(&encoded).context("the body is not valid base64")?
    } else {
        let seconds = step.content_type.as_ref().is_some_and(|t| t.starts_with("application/openmetrics-text"));
        times(body, start_ms, seconds)?.into_bytes()
    };
    step.body = if step.gzip { gzip(&raw).into() } else { raw.into() };
    Ok(step)
}

/// Replaces each `<+NUMBERms>` or `<-NUMBERms>` with a timestamp.
fn times(body: &str, start_ms: i64, seconds: bool) -> anyhow::Result<String> {
    let mut out = String::with_capacity(body.len());
    let mut rest = body;
    while let Some(at) = rest.find("<+").into_iter().chain(rest.find("<-")).min() {
        let (before, blank) = rest.split_at(at);
        let (inner, after) = blank.split_once("ms>").context("invalid time; write it like <+1500ms>")?;
        let offset: i64 = inner[1..].parse().map_err(|e| anyhow!("`{inner}ms>`: {e}"))?;
        let at_ms = start_ms + offset;
        out.push_str(before);
        out.push_str(&if seconds { format!("{}.{:03}", at_ms / 1_000, at_ms % 1_000) } else { at_ms.to_string() });
        rest = after;
    }
    out.push_str(rest);
    Ok(out)
}

/// Compresses at the fastest level, since only the scraper's decompression is measured.
pub(super) fn gzip(raw: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(raw.len() / 4), Compression::fast());
    // Writing to a vector cannot fail.
    let _ = encoder.write_all(raw);
    encoder.finish().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_served_in_order_and_the_last_one_repeats() {
        let text = "for people\n=== text\na 1 <+1500ms>\n=== 503 delay=20ms\n=== openmetrics\na 1 <-500ms>\n# EOF\n\
            === type=x/y; a=b\n";
        let script = Script::read("s", text, 10_000).unwrap();
        assert_eq!(script.count(), 4);
        assert_eq!((&script.step(0).body[..], script.step(0).status), (&b"a 1 11500\n"[..], 200));
        assert_eq!((script.step(1).status, script.step(1).delay.as_millis()), (503, 20));
        assert_eq!(&script.step(2).body[..], b"a 1 9.500\n# EOF\n");
        assert_eq!(script.step(3).content_type.as_deref(), Some("x/y; a=b"));
        assert_eq!(script.step(99), script.step(3));
    }

    #[test]
    fn an_error_names_its_line() {
        for (text, error_text) in [
            ("a 1\n", "s: no line begins with `=== `"),
            ("=== text\n=== tixt\n", "s, line 2: unknown word `tixt`"),
            ("=== text\na 1 <+soon>\n", "s, line 1: invalid time"),
            ("=== base64\n!\n", "s, line 1: the body is not valid base64"),
        ] {
            let reported = Script::read("s", text, 0).unwrap_err().to_string();
            assert!(reported.starts_with(error_text), "{reported}");
        }
    }
}
