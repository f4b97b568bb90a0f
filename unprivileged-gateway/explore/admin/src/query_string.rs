//! Parses query strings leniently.
//!
//! Invalid escapes are kept, invalid UTF-8 is replaced, and the first of several equal keys wins. Only an invalid
//! number is an error. At most [`PAIRS_MAX`] pairs are read.

use crate::api_error::ApiError;
use std::str::FromStr;

/// The maximum number of pairs. The header limit bounds their size.
const PAIRS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(query: Option<&str>) -> Query {
        Query(form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().take(PAIRS_MAX).collect())
    }

    /// Returns the value of `key`, or an empty string if it is missing.
    pub(super) fn text(&self, key: &str) -> &str {
        self.0.iter().find(|(name, _)| name == key).map_or("", |(_, value)| value)
    }

    /// Returns the keys that have a value.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.as_str())
    }

    /// Fails with `why` if a key that has a value begins with one of `prefixes`.
    pub(super) fn refuse(&self, prefixes: &[&str], why: &str) -> Result<(), ApiError> {
        let found = prefixes.iter().find(|prefix| self.names().any(|name| name.starts_with(**prefix)));
        found.map_or(Ok(()), |name| Err(ApiError::bad(format!("{} {why}", name.trim_end_matches('.')))))
    }

    /// Returns the items of a comma-separated value.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        self.text(key).split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// Returns `None` if the value is missing or empty, and an error if it is not a valid `T`.
    pub(super) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, ApiError> {
        match self.text(key) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                let shown: String = text.chars().take(40).collect();
                ApiError::bad(format!("{key} is \"{shown}\", which is not a valid number for this parameter"))
            }),
        }
    }

    /// Returns the query with `value` for `key`, or without `key` if the value is empty.
    pub(super) fn with(mut self, key: &str, value: &str) -> Query {
        self.0.retain(|(name, _)| name != key);
        if !value.is_empty() {
            // The pair comes first, so that the receiver's limit on pairs cannot remove it.
            self.0.insert(0, (key.to_owned(), value.to_owned()));
        }
        self
    }

    pub(super) fn encode(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish()
    }

    /// Returns all pairs whose key starts with `prefix`, with the prefix removed.
    pub(super) fn prefixed(&self, prefix: &str) -> Vec<(String, String)> {
        let strip = |(key, value): &(String, String)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()));
        self.0.iter().filter_map(strip).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_decoded_and_invalid_ones_are_kept() {
        let query = Query::parse(Some("q=a%20b+c%C3%A9&x=%&y=%4&z=%zz&bad=%ff&empty&=v&q=second"));
        let text = |key| query.text(key).to_owned();
        assert_eq!(
            ["q", "x", "y", "z", "bad", "empty", "none"].map(text),
            ["a b cé", "%", "%4", "%zz", "\u{fffd}", "", ""]
        );
    }

    #[test]
    fn an_invalid_number_is_named() {
        let query = Query::parse(Some("limit=ten&from_ms=5"));
        assert!(query.number::<u64>("limit").is_err_and(|error| error.message.contains("limit is \"ten\"")));
        assert_eq!((query.number::<u64>("from_ms"), query.number::<u64>("to_ms")), (Ok(Some(5)), Ok(None)));
    }
}
