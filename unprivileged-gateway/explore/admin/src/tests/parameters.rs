//! Tests that every route refuses what it does not understand, before it acts.

use super::*;
use serde_json::Value;
use std::collections::BTreeSet;

/// These accept any parameter, and change nothing.
const LENIENT: [&str; 4] = ["/-/ready", "/-/healthy", "/-/live", "/metrics"];

/// Without a WAL, a handler that runs cannot respond with these errors.
async fn refusal(admin: &TestAdmin, line: &str) -> String {
    let reply = admin.send_request(line, &[&format!("Authorization: Bearer {TOKEN}")]).await;
    assert_eq!(reply.status, 400, "{line}");
    reply.json()["error"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn every_route_refuses_an_unknown_parameter_and_knows_exactly_the_documented_ones() {
    let document = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json")).unwrap();
    let document: Value = serde_json::from_slice(&document).unwrap();
    let admin = fixture().await;
    for (path, methods) in document["paths"].as_object().unwrap() {
        let uri = format!("{}?zzzzzzzzzzzz=1", path.replace(['{', '}'], ""));
        if LENIENT.contains(&path.as_str()) {
            assert_eq!(admin.get(&uri).await.status, 200, "{path}");
            continue;
        }
        for (method, operation) in methods.as_object().unwrap() {
            let error = refusal(&admin, &format!("{} {uri}", method.to_uppercase())).await;
            let (_, known) = error.split_once("has no parameter `zzzzzzzzzzzz`; it has ").expect(&error);
            let known: BTreeSet<&str> = known.split(", ").filter(|name| *name != "none").collect();
            let documented = operation["parameters"].as_array().into_iter().flatten().filter(|it| it["in"] == "query");
            assert_eq!(known, documented.map(|it| it["name"].as_str().unwrap()).collect(), "{method} {path}");
        }
    }
}

#[tokio::test]
async fn a_request_that_could_be_read_in_two_ways_is_refused_with_the_cause() {
    let admin = fixture().await;
    let hidden = format!("release?{}dry_run=true", (0..100).map(|at| format!("_{at}=1&")).collect::<String>());
    for (request, cause) in [
        ("wal/quarantine/purge?destinaton=loki/a&confirm=true", "did you mean `destination`?"),
        ("wal/quarantine/purge?id=1&id=2&confirm=true", "id has two different values"),
        ("wal/quarantine/purge?id=1x&confirm=true", "id is \"1x\""),
        ("wal/quarantine/purge?destination=&confirm=true", "`destination` has no value"),
        ("wal/replay/loki/a?from_ms=5", "no parameter `from_ms`"),
        ("release?rule=noise&dryrun=true", "did you mean `dry_run`?"),
        ("release?rule=noise&dry_run", "`dry_run` has no value"),
        ("release?rule=noise&dry_run=yes", "dry_run must be true or false"),
        ("release?rule=noise&held=1", "no parameter `held`"),
        ("release?selection=rule%3Dnoise%26servce%3Dshop", "did you mean `service`?"),
        ("release?selection=rule%3Dnoise&dry_run=true", "selection cannot be combined"),
        (&hidden, "more than 100 parameters"),
    ] {
        let error = refusal(&admin, &format!("POST /api/v1/{request}")).await;
        assert!(error.contains(cause), "{request}: {error}");
    }

    let key = format!("Authorization: Bearer {TOKEN}");
    let with_form = admin.send_request("POST /api/v1/release", &[&key, "Content-Length: 9"]).await;
    assert!(with_form.text().contains("reads no body"));
}

#[tokio::test]
async fn repeated_empty_and_underscore_parameters_are_accepted() {
    let admin = fixture().await;
    for request in ["logs?from_ms=2&from_ms=1&to_ms=5&to_ms=", "profile?wait_ms=60000&baseline=1&_=7"] {
        assert_eq!(admin.get(&format!("/api/v1/{request}")).await.status, 200, "{request}");
    }
}
