//! Forwards profiles received on `/ingest` to Pyroscope in the same format.
//!
//! A push carries only bytes, so the sender's query and content type are prepended to the body: `0 | query length (u32
//! LE) | content type length (u32 LE) | query | content type | body`. A push request never begins with 0, because
//! protobuf has no such field number. Only the series name is rewritten, to add the external labels.

use bytes::Bytes;
use model::envelope::{CONTENT_TYPE, QUERY};
use std::collections::BTreeMap;
use url::Url;

const MARK: u8 = 0;
/// The size of the leading 0 and the two lengths.
const HEAD_BYTES: usize = 9;

/// A body with its query and content type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IngestBody {
    pub(super) query: String,
    pub(super) content_type: String,
    pub(super) body: Bytes,
}

/// Prepends the query and content type from `enrichment` to `body`.
pub(super) fn encode(enrichment: &[(String, String)], body: &[u8]) -> Vec<u8> {
    let of = |name: &str| enrichment.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str());
    let query = of(QUERY);
    let kind = of(CONTENT_TYPE);
    let mut out = Vec::with_capacity(HEAD_BYTES + query.len() + kind.len() + body.len());
    out.push(MARK);
    // The intake metadata is at most 64 KiB.
    out.extend_from_slice(&(query.len() as u32).to_le_bytes());
    out.extend_from_slice(&(kind.len() as u32).to_le_bytes());
    for part in [query.as_bytes(), kind.as_bytes(), body] {
        out.extend_from_slice(part);
    }
    out
}

/// Returns the `name` parameter of the sender's query.
pub(super) fn application(enrichment: &[(String, String)]) -> Option<String> {
    let (_, query) = enrichment.iter().find(|(key, _)| key == QUERY)?;
    let url = Url::parse(&format!("http://localhost/?{query}")).ok()?;
    url.query_pairs().find(|(name, _)| name == "name").map(|(_, value)| value.into_owned())
}

/// Returns `None` if the bytes are a push request.
pub(super) fn decode(encoded: &Bytes) -> Option<IngestBody> {
    let rest = encoded.strip_prefix(&[MARK])?;
    let (query_len, rest) = rest.split_first_chunk()?;
    let (content_type_len, rest) = rest.split_first_chunk()?;
    let (query, rest) = rest.split_at_checked(u32::from_le_bytes(*query_len) as usize)?;
    let (content_type, body) = rest.split_at_checked(u32::from_le_bytes(*content_type_len) as usize)?;
    Some(IngestBody {
        query: str::from_utf8(query).ok()?.to_owned(),
        content_type: str::from_utf8(content_type).ok()?.to_owned(),
        body: encoded.slice_ref(body),
    })
}

/// Returns the `/ingest` URL below the configured URL `base`. `labels` override those in the sender's `name`.
pub(super) fn url(base: &str, query: &str, labels: &BTreeMap<String, String>) -> Result<Url, String> {
    let mut url = Url::parse(&config::destination::with_path(base, "/ingest")).map_err(|e| e.to_string())?;
    url.set_query(Some(&url.query().map_or(query.to_owned(), |own| format!("{own}&{query}"))));
    if labels.is_empty() {
        return Ok(url);
    }
    let pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    let mut new = url.query_pairs_mut();
    new.clear();
    for (name, value) in &pairs {
        let value = if name == "name" { &labelled(value, labels) } else { value };
        new.append_pair(name, value);
    }
    drop(new);
    Ok(url)
}

/// Adds labels to a name of the form `app.cpu{a=b,c=d}`.
fn labelled(name: &str, labels: &BTreeMap<String, String>) -> String {
    let (app, own) = name.split_once('{').unwrap_or((name, ""));
    let own = own.trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='));
    let mut all: BTreeMap<&str, &str> = own.map(|(name, value)| (name.trim(), value.trim())).collect();
    all.extend(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let all: Vec<String> = all.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!("{app}{{{}}}", all.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn an_ingest_body_reads_back_and_differs_from_a_push_request() {
        let encoded: Bytes =
            encode(&pairs(&[(QUERY, "name=app&format=jfr"), (CONTENT_TYPE, "a/b")]), b"\x00body").into();
        let decoded = decode(&encoded).expect("failed to decode the body");
        assert_eq!((decoded.query.as_str(), decoded.content_type.as_str()), ("name=app&format=jfr", "a/b"));
        assert_eq!(&decoded.body[..], b"\x00body");
        assert_eq!(decode(&Bytes::from_static(b"\x0a\x03abcdefgh")), None);
        for length in 0..encoded.len() - decoded.body.len() {
            assert_eq!(decode(&encoded.slice(..length)), None, "truncated to {length}");
        }
    }

    #[test]
    fn external_labels_are_added_to_the_name_and_take_precedence() {
        let query = "name=app.cpu%7Benv%3Dtest%2Cregion%3Deu%7D&from=1&until=2";
        let none = BTreeMap::new();
        let plain = url("http://pyroscope:4040/", query, &none).expect("the URL should be valid");
        assert_eq!(plain.as_str(), format!("http://pyroscope:4040/ingest?{query}"), "the query should be unchanged");
        let labels: BTreeMap<_, _> = pairs(&[("env", "prod"), ("cluster", "c1")]).into_iter().collect();
        let url = url("http://pyroscope:4040", query, &labels).expect("the URL should be valid");
        let read: Vec<(String, String)> = url.query_pairs().into_owned().collect();
        let wanted = [("name", "app.cpu{cluster=c1,env=prod,region=eu}"), ("from", "1"), ("until", "2")];
        assert_eq!(read, pairs(&wanted));
        assert_eq!(labelled("app", &labels), "app{cluster=c1,env=prod}");
    }
}
