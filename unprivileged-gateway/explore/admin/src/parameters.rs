//! Refuses a query of records that has a parameter which its route does not know, because a misspelled filter would
//! otherwise select everything.
//!
//! An empty parameter and one that begins with `_` are always accepted. Requests of other nodes are not checked, so
//! that nodes of different versions work together.

use crate::api_error::ApiError;
use crate::query_string::Query;
use http::Uri;

/// An error repeats at most this many characters of a name.
const QUOTED_CHARS_MAX: usize = 60;

/// The web UI marks some of its requests with the last two.
const EVERYWHERE: [&str; 3] = ["token", "held", "baseline"];
const TIME: &str = "from_ms to_ms";
const LINES: &str = "q level service trace_id pattern label.NAME namespace pod";
const SPANS: &str = "q service status min_ms namespace pod";
const PROFILES: &str = "service pid pod kind";
const FORM: &str = "format lines condensed timeline";
const PAGING: &str = "order limit cursor scope";

/// Returns the lists of the parameters of a route, or `None` if they are not checked. Some are accepted only because
/// the web UI or the commands of earlier versions send them.
fn known(path: &str) -> Option<&'static [&'static str]> {
    Some(match path.strip_prefix("/api/v1/")? {
        "logs" => &[LINES, TIME, "limit before sort"],
        "logs/around" => &["id lines"],
        "events" => &[LINES, TIME, "logs"],
        "patterns" | "search/patterns" => &[LINES, TIME, "scope wait_ms"],
        "search/logs" | "stored/logs" => &[LINES, TIME, PAGING, "context"],
        "traces" => &[SPANS, TIME, "limit overview own sort"],
        "search/spans" | "search/traces" | "stored/spans" => &[SPANS, TIME, PAGING, "trace_id"],
        "search/count" => &[LINES, SPANS, TIME, "records by step_ms columns limit scope wait_ms"],
        "search/fields" => &[LINES, SPANS, TIME, "records scope"],
        "search/selection" => &[SPANS, TIME, "max_ms scope wait_ms"],
        "search/terms" => &["q records"],
        "series" => &["q service limit scope"],
        "query_range" => &[TIME, "query rate sum by quantiles max_points scope"],
        "processes" | "profile" => &[PROFILES, FORM, TIME, "limit"],
        "search/processes" | "search/profile" | "stored/profile" => &[PROFILES, FORM, TIME, "limit scope wait_ms"],
        "services" | "service_map" => &[TIME, "minutes scope wait_ms"],
        "service" => &[TIME, "name route minutes scope wait_ms"],
        "service/changes" => &[TIME, "name before_from_ms before_to_ms version before_version scope wait_ms"],
        "service/replicas" => &[TIME, "name scope wait_ms"],
        "usage/causes" => &[TIME, "earlier_to_ms scope"],
        "usage/rule" => &[TIME, "action destination signal name namespace service level except percent labels scope"],
        _ => return None,
    })
}

pub(super) fn check(uri: &Uri) -> Result<(), ApiError> {
    let Some(lists) = known(uri.path()) else { return Ok(()) };
    let names = lists.iter().flat_map(|list| list.split(' '));
    let is_known = |name: &&str| {
        let listed = if name.starts_with("label.") { "label.NAME" } else { name };
        name.starts_with('_') || EVERYWHERE.contains(name) || names.clone().any(|known| known == listed)
    };
    let query = Query::parse(uri.query());
    let Some(unknown) = query.names().find(|name| !is_known(name)) else { return Ok(()) };
    let unknown: String = unknown.chars().take(QUOTED_CHARS_MAX).collect();
    let help = match config::nearest(&unknown, names.clone()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("it has {}", names.collect::<Vec<_>>().join(", ")),
    };
    Err(ApiError::bad(format!("{} has no parameter `{unknown}`; {help}", uri.path())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(uri: &str) -> Option<String> {
        check(&uri.parse().unwrap()).err().map(|error| error.message)
    }

    #[test]
    fn a_misspelled_filter_is_refused_with_the_nearest_name() {
        let expected = "/api/v1/search/logs has no parameter `servce`; did you mean `service`?";
        assert_eq!(error("/api/v1/search/logs?q=a&servce=b").as_deref(), Some(expected));
        assert_eq!(error("/api/v1/logs?label.job=a&_=1&token=t&unknown="), None);
    }

    #[test]
    fn every_documented_parameter_is_accepted() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json");
        let document: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        for (path, methods) in document["paths"].as_object().unwrap().iter().filter(|(path, _)| known(path).is_some()) {
            for parameter in methods["get"]["parameters"].as_array().unwrap() {
                assert_eq!(error(&format!("{path}?{}=1", parameter["name"].as_str().unwrap())), None);
            }
        }
    }
}
