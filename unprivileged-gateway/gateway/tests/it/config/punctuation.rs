//! Tests that no punctuation in an unquoted secret makes a finding quote it.

use super::{MARKER, environment, set};
use config::{Findings, Request, load_with_texts};

/// The keys of a destination, with `SECRET` in the place of a secret. `interval` is an error on the same line.
const PLACES: [&str; 9] = [
    "basic:\n        user: ops\n        password: SECRET",
    "basic:\n        password: SECRET\n        user: ops",
    "basic: { user: ops, password: SECRET }",
    "basic: { password: SECRET, user: ops, interval: 1 }",
    "basic: { user: ops,\n        password: SECRET\n      }",
    "bearer: SECRET",
    "headers:\n        X-Key: SECRET",
    "oauth2: { client_id: a, token_url: 'http://a', client_secret: SECRET }",
    "headers: { X-Key: SECRET }",
];

const PUNCTUATION: [&str; 36] = [
    "",
    "!",
    "!!",
    "&",
    "*",
    "#",
    " #",
    ",",
    ", ",
    ":",
    ": ",
    "'",
    "\"",
    "\"\\",
    "{",
    "}",
    "[",
    "]",
    "|",
    ">",
    "%",
    "@",
    "`",
    "- ",
    "? ",
    " ",
    "\t",
    "\n",
    "\r",
    "\n\t",
    "\n        ",
    "\n          ",
    ",\n        ",
    "${ ",
    "\u{a0}",
    "\n---\n",
];

fn outputs(findings: &Findings) -> String {
    format!("{findings}\n{}\n{}", findings.json(), findings.places())
}

fn findings_of(text: String, request: &Request) -> Findings {
    let loaded = load_with_texts(request, &[("gateway.yaml".to_owned(), text)], &environment());
    loaded.map_or_else(|findings| findings, |loaded| loaded.findings)
}

fn destination(keys: &str) -> String {
    format!("send:\n  loki:\n    logs:\n      url: http://loki/loki/api/v1/push\n      {keys}\n")
}

/// Returns whether the text has the form `KEY: VALUE` in a place where a user could have meant that. A key on a line of
/// its own must be named in errors, and a header may have any name.
fn is_ordinary_key(place: &str, before: &str, after: &str) -> bool {
    let is_key = after == ": " || after == ":";
    is_key && (before.contains(['\n', '\r']) || (place.starts_with("headers: {") && before.contains(',')))
}

#[test]
fn no_punctuation_before_a_secret_reveals_it() {
    assert_nothing_is_revealed(&[""]);
}

#[test]
#[ignore = "slow"]
fn no_punctuation_around_a_secret_reveals_it() {
    assert_nothing_is_revealed(&PUNCTUATION);
}

/// Tries each punctuation before the marker, with each of `endings` after it.
fn assert_nothing_is_revealed(endings: &[&str]) {
    let mut leaks = Vec::new();
    for place in PLACES {
        for (before, after) in PUNCTUATION.iter().flat_map(|before| endings.iter().map(move |after| (before, after))) {
            if is_ordinary_key(place, before, after) {
                continue;
            }
            for secret in [format!("{before}{MARKER}{after}"), format!("ab{before}{MARKER}{after}cd")] {
                let text = destination(&place.replace("SECRET", &secret));
                let shown = outputs(&findings_of(text.clone(), &Request::default()));
                if shown.contains(MARKER) {
                    leaks.push(format!("{text:?}\n{shown:.300}"));
                }
            }
        }
    }
    assert!(leaks.is_empty(), "{} leaks, such as:\n{}", leaks.len(), leaks[..leaks.len().min(25)].join("\n\n"));
}

#[test]
fn no_secret_is_revealed_by_a_duplicate_a_url_a_reference_or_a_flag() {
    for keys in [
        "bearer: a\n      bearer: SECRET",
        "basic: { user: ops, password: a,SECRET: b,SECRET: c }",
        "basic: { user: ops, password: a,SECRET: null }",
        "oauth2: { client_id: a, client_secret: b, token_url: http://u:a,SECRET@host }",
        "oauth2: { client_id: a, client_secret: b, token_url: http://host/?key=a,SECRET: b }",
        "bearer: a${SECRET%}b",
    ] {
        let shown = outputs(&findings_of(destination(&keys.replace("SECRET", MARKER)), &Request::default()));
        assert!(shown.contains("--> gateway.yaml:") && !shown.contains(MARKER), "{shown}");
    }
    for value in ["!SECRET", "&SECRET", "#SECRET", "*SECRET", "'SECRET", "{ a,SECRET }"] {
        let flag = set(&format!("send.loki.logs.bearer={}", value.replace("SECRET", MARKER)));
        let shown = outputs(&findings_of(destination(""), &Request { overrides: vec![flag], ..Request::default() }));
        assert!(shown.contains("--> --set:") && !shown.contains(MARKER), "{shown}");
    }
}

#[test]
fn a_misspelt_key_beside_a_secret_is_still_corrected() {
    let text = destination(&format!("basic: {{ password: {MARKER}, usr: ops }}"));
    let shown = outputs(&findings_of(text, &Request::default()));
    assert!(shown.contains("{ password: (secret), usr: ops }") && shown.contains("did you mean `user`?"), "{shown}");
}
