//! Tests that one gateway covers the members, the collectors and the edges, and names those that are missing.

use crate::edge::Certificates;
use e2e::gateway::{Gateway, Setup};
use e2e::{eventually, free_address, http};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A gateway with one scrape target of its own.
pub(crate) fn node(name: &str, more: &str) -> Setup {
    let scrape = format!("scrape: {{ static: {{ own: {{ targets: [ '{}' ] }} }} }}", free_address());
    Setup { name: name.into(), extra: format!("local_view: {{}}\n{scrape}\n{more}\n"), ..Setup::default() }
}

/// An empty `key` makes a member without one.
pub(crate) fn member(name: &str, listen: SocketAddr, join: SocketAddr, key: &str) -> Setup {
    let mut setup = node(name, "");
    let file = setup.scratch.path().join("key");
    std::fs::write(&file, key.repeat(32)).expect("write the key");
    let key = if key.is_empty() { String::new() } else { format!("key_file: {}", file.display()) };
    setup.extra += &format!("cluster: {{ listen: '{listen}', join: [ '{join}' ], hand_over_port: 0, {key} }}\n");
    setup
}

/// Sends one log line and one failed request of the service `shop`, with an exception and a database statement.
pub(crate) fn send(to: &Setup, trace: usize) {
    let attribute = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let resource = json!({ "attributes": [attribute("service.name", "shop")] });
    let span = json!({
        "traceId": format!("{:032x}", trace + 1), "spanId": "01".repeat(8), "name": "GET /", "kind": 2,
        "startTimeUnixNano": "1000000", "endTimeUnixNano": format!("{}000000", trace + 2), "status": { "code": 2 },
        "attributes": [attribute("db.query.text", "SELECT 1")],
        "events": [{ "name": "exception", "attributes": [attribute("exception.type", "KeyError")] }],
    });
    let line = json!({ "body": { "stringValue": to.name } });
    for (path, body) in [
        ("/v1/traces", json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] })),
        ("/v1/logs", json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": [{ "logRecords": [line] }] }] })),
    ] {
        let headers = [("content-type", "application/json")];
        let response = http::request(to.otlp_http, "POST", path, &headers, body.to_string().as_bytes());
        assert_eq!(response.expect("send the HTTP request").status, 200);
    }
}

pub(crate) fn get(at: &Setup, path: &str) -> Value {
    http::get(at.http, &format!("/api/v1/{path}")).expect("send the HTTP request").json()
}

pub(crate) fn column(rows: &Value, key: &str) -> Vec<String> {
    let rows = rows.as_array().into_iter().flatten();
    rows.map(|row| row[key].as_str().unwrap_or_default().to_owned()).collect()
}

/// Waits until exactly these other nodes are asked. Each has a part of its error, or an empty text if it responds.
pub(crate) fn expect_nodes(at: &Setup, expected: &[(&str, &str)]) {
    eventually(&format!("{} asks {expected:?}", at.name), TIMEOUT, || {
        let nodes = get(at, "targets?scope=cluster&limit=0")["data"]["nodes"].take();
        let found: Vec<_> = column(&nodes, "name").into_iter().zip(column(&nodes, "error")).skip(1).collect();
        let matches = |((name, error), (wanted, part)): (&(String, String), &(&str, &str))| {
            name == wanted && error.contains(part) && error.is_empty() == part.is_empty()
        };
        if found.len() == expected.len() && found.iter().zip(expected).all(matches) { Ok(()) } else { Err(nodes) }
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_covers_the_other_members_and_their_collectors_and_edges() {
    let first = free_address();
    let edges_at = free_address();
    let asked = member("a", first, first, "k");
    let mut core = member("b", free_address(), first, "k");
    let certificates = Certificates::new(&core);
    // The label makes the core's copy of a line differ from the one on the edge.
    core.receive = format!("edge: {{ listen: '{edges_at}', name_label: box, {} }}", certificates.tls("core"));
    let edge = |name: &str, more: &str| {
        let send = format!("edge: {{ core: {{ endpoint: '{edges_at}', {}, {more} }} }}", certificates.tls(name));
        Setup { send, shards: 2, ..node(name, "") }
    };
    let open = edge("edge", "allow_queries: true, signals: [ logs ]");
    let closed = edge("edge-closed", "");
    let fleet = |allowed: bool| format!("fleet: {{ url: 'http://{}', allow_queries: {allowed} }}", core.http);
    let mut collector = node("node", &fleet(true));
    let reporter = node("node-closed", &fleet(false));
    let setups = [&asked, &core, &collector, &reporter, &open, &closed];
    let [_asked, _core, running_collector, _reporter, running_edge, _closed] = setups.map(Setup::start);
    for (trace, to) in setups.into_iter().enumerate() {
        send(to, trace);
    }
    let mut nodes = [
        ("b", ""),
        ("edge", ""),
        ("edge-closed", "`send.edge.NAME.allow_queries: true`"),
        ("node", ""),
        ("node-closed", "`fleet.allow_queries: true`"),
    ];
    expect_nodes(&asked, &nodes);

    // Forwarded records count once. Services have those of `edge-closed` from its core, and Usage lacks them.
    for at in [&asked, &core] {
        eventually("all records are counted", TIMEOUT, || {
            let usage = get(at, "usage?scope=cluster");
            let page = get(at, "service?name=shop&scope=cluster");
            let rows = usage["rows"].as_array().into_iter().flatten().filter(|row| row["name"] == "shop");
            let failed = page["summary"]["error_trend"].as_array().into_iter().flatten().filter_map(Value::as_u64);
            let counts = json!([rows.map(|row| &row["records"]).collect::<Vec<_>>(), failed.sum::<u64>()]);
            if counts == json!([[4, 4], 5]) { Ok(()) } else { Err(counts) }
        });
    }
    let page = get(&asked, "service?name=shop&scope=cluster");
    let statement = &page["statements"][0];
    assert!(statement["calls"] == 5 && statement["max_ms"] == 6.0, "{page}");
    // The exceptions of the edge are omitted, because they mix forwarded lines with its own spans.
    assert_eq!(page["exceptions"][0]["traces"], 4, "{page}");
    assert_eq!(column(&page["nodes"], "name"), ["a", "b", "edge", "node", "node-closed"]);
    let lines = get(&asked, "search/logs?service=shop")["records"].take();
    let mut lines = column(&lines, "line");
    lines.sort();
    assert_eq!(lines, ["a", "b", "edge", "edge-closed", "node"], "the line of `edge` lies on two nodes");
    assert!(get(&asked, "usage").get("nodes").is_none());

    let targets = |query: &str| get(&asked, &format!("targets?scope=cluster&{query}"))["data"].take();
    let all = targets("");
    let owners = column(&all["activeTargets"], "owner");
    assert!(owners.ends_with(&["edge".into(), "node".into()]) && all["total"] == owners.len(), "{all}");
    assert_eq!(column(&targets(&format!("offset={}&limit=1", owners.len() - 2))["activeTargets"], "owner"), ["edge"]);
    assert_eq!(column(&get(&core, "usage?scope=edges")["nodes"], "name"), ["b", "edge", "edge-closed"]);
    let printed = asked.run_ok(&["services"]);
    assert!(printed.contains("\nno response from node-closed: it sends reports but accepts no queries"), "{printed}");

    running_edge.terminate();
    collector.extra = collector.extra.replace("allow_queries: true", "allow_queries: false");
    collector.write();
    running_collector.signal(Signal::SIGHUP);
    nodes[1].1 = "it has disconnected";
    nodes[3].1 = "`fleet.allow_queries: true`";
    expect_nodes(&asked, &nodes);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_killed_member_is_named_without_delay_and_one_that_has_left_is_not() {
    let first = free_address();
    let setups = [("a", first), ("killed", free_address()), ("leaves", free_address())];
    let setups = setups.map(|(name, listen)| member(name, listen, first, "k"));
    let [_asked, killed, leaves]: [Gateway; 3] = setups.each_ref().map(Setup::start);
    expect_nodes(&setups[0], &[("killed", ""), ("leaves", "")]);
    leaves.terminate();
    expect_nodes(&setups[0], &[("killed", "")]);
    killed.kill();
    let nodes = get(&setups[0], "usage?scope=cluster")["nodes"].take();
    assert!(nodes[1]["name"] == "killed" && nodes[1]["error"].is_string(), "{nodes}");
    let begun = Instant::now();
    assert!(get(&setups[0], "usage?scope=cluster")["nodes"][1]["error"].is_string());
    assert!(begun.elapsed() < Duration::from_secs(2), "the second request must not wait for the member");
    expect_nodes(&setups[0], &[("killed", "the cluster has lost contact with it")]);
    let _restarted = setups[1].start();
    expect_nodes(&setups[0], &[("killed", "")]);
}

#[tokio::test]
async fn members_without_a_key_do_not_query_each_other() {
    let first = free_address();
    let setups = [member("a", first, first, ""), member("b", free_address(), first, "")];
    let _gateways = setups.each_ref().map(Setup::start);
    expect_nodes(&setups[0], &[("b", "set `cluster.key_file`")]);
}
