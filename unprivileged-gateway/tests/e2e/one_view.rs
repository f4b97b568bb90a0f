//! Tests that every figure covers both members of a cluster and the chosen time, whichever member is asked.

use crate::queries::{column, expect_nodes, get, member};
use e2e::gateway::{Gateway, Setup};
use e2e::{eventually, free_address, http};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

const TIMEOUT: Duration = Duration::from_secs(30);
const SECONDS: u64 = 540;
/// `orders` fails for one customer from this second on.
const ONSET: u64 = 360;

struct Cluster {
    setups: [Setup; 2],
    gateways: Vec<Gateway>,
    /// The time of the first record.
    start_ms: u64,
}

fn attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

fn resource(service: &str) -> Value {
    json!({ "attributes": [attribute("service.name", service)] })
}

fn post(to: &Setup, signal: &str, body: &Value) {
    let headers = [("content-type", "application/json")];
    let response = http::request(to.otlp_http, "POST", &format!("/v1/{signal}"), &headers, body.to_string().as_bytes());
    assert_eq!(response.expect("send the HTTP request").status, 200);
}

fn post_lines(to: &Setup, lines: impl Iterator<Item = (u64, String)>) {
    let line = |(ms, text)| json!({ "timeUnixNano": format!("{ms}000000"), "body": { "stringValue": text } });
    let scope = json!({ "logRecords": lines.map(line).collect::<Vec<_>>() });
    post(to, "logs", &json!({ "resourceLogs": [{ "resource": resource("orders"), "scopeLogs": [scope] }] }));
}

fn customer(second: u64) -> &'static str {
    ["globex", "acme", "hooli", "initech", "wonka"][second as usize % 5]
}

impl Cluster {
    fn start() -> Cluster {
        let first = free_address();
        let setups = [member("a", first, first, "k"), member("b", free_address(), first, "k")];
        let gateways = setups.iter().map(Setup::start).collect();
        expect_nodes(&setups[0], &[("b", "")]);
        expect_nodes(&setups[1], &[("a", "")]);
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("read the clock");
        Cluster { setups, gateways, start_ms: (now.as_secs() - SECONDS) * 1000 }
    }

    /// `front` calls `orders` once a second, and each sends to a member of its own. Some calls get a 402 on any day.
    fn send_traces(&self) {
        let mut spans = [Vec::new(), Vec::new()];
        for second in 0..SECONDS {
            let is_refused = second % 25 == 1;
            let status =
                if second >= ONSET && customer(second) == "globex" { 500 } else { 200 + 202 * u16::from(is_refused) };
            let start_ms = self.start_ms + second * 1000;
            for (sender, id, name, kind, failed_from) in
                [(0, 1, "POST /", 2, 500), (0, 2, "POST", 3, 400), (1, 3, "POST /order", 2, 500)]
            {
                spans[sender].push(json!({
                    "traceId": format!("{:032x}", second + 1), "spanId": format!("{id:016x}"),
                    "parentSpanId": if id == 1 { String::new() } else { format!("{:016x}", id - 1) },
                    "name": name, "kind": kind, "status": { "code": if status >= failed_from { 2 } else { 0 } },
                    "startTimeUnixNano": format!("{}000000", start_ms + id),
                    "endTimeUnixNano": format!("{}000000", start_ms + 30 - id),
                    "attributes": [
                        attribute("customer.id", customer(second)),
                        attribute("server.address", "orders"),
                        attribute("http.response.status_code", &status.to_string()),
                    ],
                }));
            }
        }
        for ((to, service), spans) in self.setups.iter().zip(["front", "orders"]).zip(spans) {
            let group = json!({ "resource": resource(service), "scopeSpans": [{ "spans": spans }] });
            post(to, "traces", &json!({ "resourceSpans": [group] }));
        }
    }

    fn range(&self, from: u64, to: u64) -> String {
        format!("from_ms={}&to_ms={}", self.start_ms + from * 1000, self.start_ms + to * 1000 - 1)
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_cause_is_found_in_the_traces_of_both_members_now_and_for_an_earlier_range() {
    let cluster = Cluster::start();
    cluster.send_traces();
    let expected = ["front and orders fail"];
    for at in &cluster.setups {
        let causes = eventually("a cause is stated", TIMEOUT, || {
            let services = get(at, "services?scope=cluster");
            Some(column(&services["causes"], "text")).filter(|causes| !causes.is_empty()).ok_or(services)
        });
        assert_eq!(causes, expected);
        let before = get(at, &format!("services?scope=cluster&{}", cluster.range(180, 300)));
        assert!(before["causes"] == json!([]) && before["services"][0]["requests"] == 120, "{before}");
        let calls = get(at, &format!("service_map?scope=cluster&{}", cluster.range(180, 300)));
        let call = &calls["calls"][0]["figures"];
        assert!(call["errors"] == 0 && call["client_errors_per_s"] != 0.0, "a 402 is no failure: {calls}");
        let during = get(at, &format!("service?name=orders&scope=cluster&{}", cluster.range(300, 480)));
        assert_eq!(column(&during["causes"], "text"), expected, "{during}");
        assert_eq!(during["causes"][0]["lines"][0]["service"], "orders");
        let since_s = during["causes"][0]["since_ms"].as_u64().map(|ms| ms / 1000);
        assert_eq!(since_s, Some(cluster.start_ms / 1000 + ONSET));
        assert!(
            during["summary"]["errors"] == 24 && during["failed"]["differences"][0]["value"] == "globex",
            "{during}"
        );
    }
    let all = get(&cluster.setups[0], "services?scope=cluster&from_ms=0");
    assert_eq!(all["services"][0]["requests"], SECONDS, "the spans are older than their arrival: {all}");
    let day = get(&cluster.setups[0], &format!("services?scope=cluster&from_ms={}", cluster.start_ms - 86_400_000));
    assert_eq!(column(&day["causes"], "text"), expected, "{day}");
    let printed = cluster.setups[0].run_ok(&["traces", "--service", "orders", "--count-by", "customer.id"]);
    let row = printed.lines().find(|line| line.starts_with("globex")).unwrap_or_default();
    assert_eq!(
        row.split_whitespace().take(6).collect::<Vec<_>>(),
        ["globex", "108", "20.0", "%", "33.3", "%"],
        "{printed}"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn counts_and_patterns_cover_both_members_and_name_one_that_is_missing() {
    let mut cluster = Cluster::start();
    for (member, to) in (0..).zip(&cluster.setups) {
        let line =
            |second| (cluster.start_ms + second * 1000, format!("served the cart of customer={}", customer(second)));
        post_lines(to, (member..SECONDS).step_by(2).map(line));
    }
    let asked = &cluster.setups[0];
    let path = format!("search/count?by=customer&q=customer:globex+OR+acme&step_ms=1000&{}", cluster.range(100, 200));
    let count = get(asked, &path);
    assert!(count["total"]["count"] == 40 && count["groups"][1]["values"] == json!(["globex"]), "{count}");
    assert_eq!(
        count["total"]["columns"].as_array().map(|columns| &columns[..3]),
        Some(&[json!(1), json!(1), json!(0)][..])
    );
    let patterns = asked.run_ok(&["logs", "--patterns"]);
    assert!(patterns.contains("served the cart of customer=<*>\n\n540 lines since"), "{patterns}");
    assert_eq!(asked.run_ok(&["logs", "globex", "-n", "3"]).matches("customer=globex\n").count(), 3);
    let refused = http::get(asked.http, "/api/v1/search/count?servce=orders").expect("send the HTTP request");
    assert!(refused.status == 400 && refused.text().contains("did you mean `service`?"), "{}", refused.text());

    cluster.gateways.remove(1).terminate();
    eventually("the member has left", TIMEOUT, || get(asked, &path).to_string().contains("it has left the cluster"));
    let count = get(asked, &path);
    assert!(count["total"]["count"] == 20 && count["searched"]["nodes"][1]["error"].is_string(), "{count}");
}

#[tokio::test]
async fn following_gets_each_line_of_each_member_once_even_if_it_is_late() {
    let cluster = Cluster::start();
    let mut cursor = String::new();
    let mut follow = || {
        let page = get(&cluster.setups[0], &format!("stored/logs?scope=cluster&cursor={cursor}"));
        cursor = page["next"].as_str().unwrap_or_else(|| panic!("{page}")).to_owned();
        column(&page["records"], "line")
    };
    let send = |member: usize, second: u64, text: &str| {
        post_lines(&cluster.setups[member], [(cluster.start_ms + second * 1000, text.to_owned())].into_iter());
    };
    send(0, 11, "second");
    send(1, 10, "first");
    assert_eq!(follow(), ["first", "second"]);
    assert_eq!(follow(), [""; 0]);
    send(1, 0, "late");
    assert_eq!(follow(), ["late"]);
}

#[tokio::test]
async fn a_sum_of_series_covers_both_members() {
    let cluster = Cluster::start();
    for (to, (replica, value)) in cluster.setups.iter().zip([("one", 2), ("two", 3)]) {
        let at = format!("{}000000", cluster.start_ms + SECONDS * 1000);
        let point = json!({ "timeUnixNano": at, "asInt": value, "attributes": [attribute("replica", replica)] });
        let scope = json!({ "metrics": [{ "name": "queued", "gauge": { "dataPoints": [point] } }] });
        post(
            to,
            "metrics",
            &json!({ "resourceMetrics": [{ "resource": resource("orders"), "scopeMetrics": [scope] }] }),
        );
    }
    let asked = &cluster.setups[1];
    eventually("both series are listed", TIMEOUT, || get(asked, "series?q=queued&scope=cluster")["series"] == 2);
    let sum = get(asked, "query_range?query=queued&sum=1&scope=cluster");
    let latest = sum["series"][0]["points"].as_array().and_then(|points| points.last());
    assert_eq!(latest.map(|point| &point[1]), Some(&json!(5.0)), "{sum}");
    assert_eq!(asked.run_ok(&["metrics", "queued"]).matches("replica=").count(), 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn two_versions_or_two_ranges_are_compared_across_the_members() {
    let cluster = Cluster::start();
    // Version 2 runs a statement 30 times in each request, and one member gets the spans of each version.
    for (to, version, seconds, reviews) in [(0, "1", 0..ONSET + 20, 0), (1, "2", ONSET..SECONDS, 30)] {
        let mut spans = Vec::new();
        for (second, id) in seconds.flat_map(|second| (1..3 + reviews).map(move |id| (second, id))) {
            let statement = format!("select * from {} where id = {second}", if id == 2 { "orders" } else { "reviews" });
            let start_ms = cluster.start_ms + second * 1000;
            let database = [attribute("db.system", "postgresql"), attribute("db.statement", &statement)];
            spans.push(json!({
                "traceId": format!("{version}{:031x}", second + 1), "spanId": format!("{id:016x}"),
                "parentSpanId": if id == 1 { String::new() } else { format!("{:016x}", 1) },
                "name": if id == 1 { "GET /order" } else { "select" }, "kind": if id == 1 { 2 } else { 3 },
                "startTimeUnixNano": format!("{start_ms}000000"), "endTimeUnixNano": format!("{}000000", start_ms + 2),
                "attributes": database[..if id == 1 { 0 } else { 2 }],
            }));
        }
        let resource =
            json!({ "attributes": [attribute("service.name", "orders"), attribute("service.version", version)] });
        let group = json!({ "resource": resource, "scopeSpans": [{ "spans": spans }] });
        post(&cluster.setups[to], "traces", &json!({ "resourceSpans": [group] }));
    }
    let line = |second: u64, text: &str| (cluster.start_ms + second * 1000, format!("{text} for {}", customer(second)));
    post_lines(&cluster.setups[0], (0..SECONDS).map(|second| line(second, "served an order")));
    post_lines(&cluster.setups[1], [line(ONSET + 5, "cache is cold")].into_iter());

    let changes = |response: &Value| -> Vec<String> {
        let rounded = |value: &Value| value.as_f64().unwrap_or(-1.0).round();
        let row =
            |it: &Value| format!("{} {} {} {}", it["kind"], it["name"], rounded(&it["before"]), rounded(&it["after"]));
        response["changes"].as_array().into_iter().flatten().map(|it| row(it).replace('"', "")).collect()
    };
    let expected = [
        "pattern unknown: cache is cold for globex 0 0",
        "call postgresql 1 31",
        "statement select * from reviews where id = ? 0 30",
    ];
    for at in &cluster.setups {
        let versions = get(at, "service/changes?name=orders");
        assert_eq!([&versions["before"]["version"], &versions["after"]["version"]], ["1", "2"]);
        assert_eq!(versions["after"]["requests"], SECONDS - ONSET, "{versions}");
        assert_eq!(changes(&versions), expected, "{versions}");
        let calm = get(at, &format!("service/changes?name=orders&{}", cluster.range(120, 240)));
        assert!(calm["before"]["requests"] == 120 && changes(&calm).is_empty(), "{calm}");
    }
    let since = ["services", "orders", "--changes", "--since", "2m", "--baseline", "8m"];
    let printed = cluster.setups[0].run_ok(&since);
    assert!(printed.contains("30.00/request") && printed.contains("no profile of the service"), "{printed}");
}
