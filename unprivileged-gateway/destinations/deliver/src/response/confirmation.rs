//! Decides whether the body of a 2xx response confirms a request.
//!
//! The protocols define an empty body, or for OTLP an export response. Some receivers send a word such as `OK`, or a
//! small JSON object. Any other body may come from another server that has the address for a while, and so confirms
//! nothing, unless the destination's `success_texts` lists it.

use serde_json::Value;

/// The words by which receivers report success, in lower case.
const WORDS: [&str; 7] = ["ok", "success", "succeeded", "accepted", "created", "done", "true"];

fn is_word(text: &str) -> bool {
    WORDS.iter().any(|word| text.trim_end_matches(['.', '!']).eq_ignore_ascii_case(word))
}

/// Whether a value says that there is none of something.
fn is_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty() || text == "0",
        Value::Number(number) => number.as_u64() == Some(0),
        Value::Array(values) => values.is_empty(),
        Value::Object(members) => members.values().all(is_nothing),
        Value::Bool(true) => false,
    }
}

fn is_success(value: &Value) -> bool {
    let is_status = value.as_u64().is_some_and(|number| matches!(number, 0 | 200..=206));
    is_status || *value == Value::Bool(true) || value.as_str().is_some_and(is_word)
}

/// Whether a member of an object agrees with success.
fn agrees(name: &str, value: &Value) -> bool {
    match name.to_ascii_lowercase().replace('_', "").as_str() {
        "requestid" => true,
        // Its message may be a warning, but a number says that records were rejected.
        "partialsuccess" => {
            let Some(members) = value.as_object() else { return is_nothing(value) };
            members.iter().all(|(name, value)| !name.to_ascii_lowercase().starts_with("rejected") || is_nothing(value))
        }
        "ok" | "success" => *value == Value::Bool(true) || value.as_u64() == Some(1),
        "status" | "code" | "result" => is_success(value),
        "message" | "msg" | "text" => is_success(value) || is_nothing(value),
        "error" | "errors" | "warnings" | "data" => is_nothing(value),
        _ => false,
    }
}

/// Whether a body is a way to say that a request has succeeded, in any protocol.
pub(crate) fn is_usual(body: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(body.trim_ascii()) else { return false };
    if text.is_empty() || is_word(text) {
        return true;
    }
    match serde_json::from_str(text) {
        Ok(Value::Object(members)) => members.iter().all(|(name, value)| agrees(name, value)),
        Ok(Value::String(word)) => word.is_empty() || is_word(&word),
        Ok(Value::Null) => true,
        _ => false,
    }
}

/// Whether a body contains one of a destination's `success_texts`.
pub(crate) fn is_listed(body: &[u8], texts: &[String]) -> bool {
    let body = String::from_utf8_lossy(body);
    texts.iter().any(|text| body.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_success_confirms_only_if_nothing_was_rejected() {
        let with = |members: &str| is_usual(format!(r#"{{"partialSuccess":{{{members}}}}}"#).as_bytes());
        assert!(with("") && with(r#""rejectedLogRecords":"0","errorMessage":"slow down""#));
        assert!(!with(r#""rejectedLogRecords":"5""#) && !with(r#""rejected_data_points":5"#));
        assert!(!with(r#""RejectedSpans":5"#) && !is_usual(br#"{"partialSuccess":true}"#));
        assert!(is_usual(br#"{"partialSuccess":null}"#));
    }
}
