use super::*;
use crate::{Arena, Fault, Field, Layer, Name, Value, notation};

/// A line of the pod `web 1`, or a span with this name that took two seconds.
struct Sample<'a>(&'a str);

impl Record for Sample<'_> {
    fn field<'a>(&'a self, field: Field, _: &'a Arena) -> Result<Value<'a>, Fault> {
        Ok(match field {
            Field::Body | Field::SpanName => self.0.into(),
            Field::LogLevel => logs::level::detect(self.0.as_bytes()).unwrap_or_default().into(),
            Field::LogTraceId => Value::Id(b"\x4b\xf9\x2f\x35\x77\xb3\x4d\xa6\xa3\xce\x92\x9d\x0e\x0e\x47\x36"),
            Field::SpanEnd => Value::Int(2_000_000_000),
            _ => field.unset(),
        })
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, _: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        let values = [("pod", Value::from("web 1")), ("http.status_code", Value::Int(502))];
        let found = values.into_iter().find(|(key, _)| name.has_key(key.as_bytes()));
        Ok(found.filter(|_| layer == Layer::Source).map(|(_, value)| value))
    }
}

fn finds(query: &str, line: &str) -> bool {
    Query::new(query, Signal::Logs).matches(&Sample(line))
}

fn holds(rule: &str, purpose: Purpose, line: &str) -> bool {
    Query::compile(rule, Signal::Logs, purpose).into_condition().holds(&Sample(line)).unwrap()
}

#[track_caller]
fn check(line: &str, matching: &[&str], others: &[&str]) {
    for query in matching {
        assert!(finds(query, line), "`{query}` should find `{line}`");
        assert!(holds(query, Purpose::Rule, line), "`{query}` should hold for `{line}`");
    }
    for query in others {
        assert!(!finds(query, line), "`{query}` should not find `{line}`");
        assert!(!holds(query, Purpose::Rule, line), "`{query}` should not hold for `{line}`");
    }
}

#[test]
fn words_are_combined_as_in_other_tools() {
    check(
        "ERROR KeyError: upstream failed for globex, Größe (unknown",
        &[
            "",
            "GLOBEX failed",
            "KeyError OR declined",
            "globex AND error",
            "globex NOT served",
            "(declined OR upstream) -(served OR refund)",
            "NOT (globex served)",
            "globex NOT(served)",
            "served refund OR globex failed",
            "Key*",
            "*Error",
            "'upstream failed'",
            "\"upstream failed\"",
            "/up.*fail/",
            "GRÖßE (unk",
            "4BF92F35",
        ],
        &[
            "globex served",
            "globex NOT failed",
            "-globex",
            "rror*",
            "'failed upstream'",
            "served (a OR globex)",
            "/(/",
            "-",
        ],
    );
}

#[test]
#[ignore = "slow"]
fn a_field_has_the_same_value_in_every_format() {
    let lines = [
        r#"{"level":"error","customer":"globex","product":1,"status":502,"msg":"upstream failed","took":"1.5s"}"#,
        r#"level=error customer=globex product=1 status=502 msg="upstream failed" took=1.5s"#,
    ];
    let matching = [
        "customer=globex",
        "customer:GLOBEX",
        "customer:glo*",
        "customer:*",
        "customer:(acme OR globex)",
        "customer!=acme",
        "missing!=acme",
        "product=1",
        "status>=500 status<503",
        "status:>500",
        "status >= 500 customer != acme",
        "customer==globex",
        "took>1s",
        "msg=\"upstream failed\"",
        "msg='upstream failed'",
        "msg:/^up/",
        "level:error",
        "level=ERR",
        "level>=warn",
        "pod=\"web 1\"",
        "missing=\"\"",
    ];
    let others = [
        "customer=glob",
        "customer!=(acme OR globex)",
        "status>502",
        "took>2s",
        "level<warn",
        "pod=web",
        "x:*",
        "status > 502",
    ];
    for line in lines {
        check(line, &matching, &others);
    }
    check(r#"{"upstream":{"status":500},"product":18}"#, &["upstream.status=500"], &["product=1", "status=500"]);
    let access = r#"10.0.0.1 - - [01/Mar/2026:03:10:07 +0000] "GET /orders/7 HTTP/1.1" 502 18 "-" "curl/8.5""#;
    check(access, &["status=502", "status>=500", "/orders/"], &["status=18"]);
    check("GET /cart?user=5&product=12", &["user=5", "product=1*"], &["product=1", "/car/", "ser=5"]);
}

#[test]
fn a_span_is_compared_by_its_duration_and_its_http_status() {
    let finds = |query| Query::new(query, Signal::Traces).matches(&Sample("GET /cart"));
    let matching = ["duration>1s", "duration=2000ms", "status>=500", "status=502", "status=unset", "name:GET*"];
    assert_eq!(matching.map(finds), [true; 6]);
    assert_eq!(Query::new("level:error", Signal::Traces).description, "status is \"error\"");
    assert_eq!(["duration>2s", "status=500", "status=error", "name=GET"].map(finds), [false; 4]);
}

#[test]
fn a_trace_is_found_as_the_commands_print_it() {
    assert!(finds("trace=4bf92f3577b34da6a3ce929d0e0e4736", "served"));
    assert!(!finds("trace=5bf92f3577b34da6a3ce929d0e0e4736", "served"));
}

#[test]
fn a_long_number_is_whole_and_a_long_id_matches_from_its_beginning() {
    let line = "order-480100 of 1767225600123 in 0af7651916cd43dd8448eb211c80319c";
    check(
        line,
        &["480100", "order-480100", "8010", "48010*", "0af7651916cd43dd", "16cd43dd"],
        &["48010", "order-48010", "17672256", "af7651916cd43dd8448"],
    );
}

#[test]
#[ignore = "slow"]
fn any_pasted_text_of_several_words_finds_itself() {
    const PARTS: [&str; 24] = [
        "a", "b", " ", " ", " ", "-", "(", ")", "\"", "'", "\\", "*", "/", "=", ":", ">", "!=", "OR", "NOT", "AND",
        "12345", "level", "ö", "|",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = || (0..random.usize(..12)).map(|_| PARTS[random.usize(..PARTS.len())]).collect::<String>();
    let usual = ["worker exited with code -1 (retry later)", "404 NOT FOUND", "pod=other level=debug", "a=1 a=2"];
    for line in usual.map(str::to_owned).into_iter().chain((0..500).map(|_| format!("at {}x", text()))) {
        assert!(finds(&line, &line), "{line}");
        assert!(finds(&phrase(&line), &line), "{line}");
    }
    let long = "a -b ".repeat(5_000);
    assert!(finds(&long, &long) && !finds(&long, "a"));
    assert!(!finds(&"(".repeat(100_000), "a"));
    assert!(is_too_long(&format!("((a{}))", "='x".repeat(4_000))));
}

#[test]
fn the_term_of_a_value_selects_that_value() {
    for value in ["globex", "two words", "say \"hi\"", "a*", "/x+/", "(a", "-1", "OR", "'q'"] {
        let line = |value: &str| format!("{{\"key\":\"{}\"}}", value.replace('"', "\\\""));
        let term = field_term("key", value);
        assert!(finds(&term, &line(value)) && !finds(&term, &line(&format!("{value}b"))), "{term}");
    }
}

#[test]
fn the_description_shows_how_a_search_is_understood() {
    let query = Query::new("(KeyError OR declined) -1 status>=500 customer:glo* a<b", Signal::Logs);
    let expected = "(contains \"KeyError\" or contains \"declined\") and does not contain \"1\" and status is at \
                    least 500 and customer matches glo* and contains \"a<b\"";
    assert_eq!(query.description, expected);
    assert_eq!(query.highlights, ["KeyError", "declined", "glo", "a<b"]);
}

#[test]
fn the_text_of_a_line_cannot_choose_its_tenant() {
    assert!(holds("team=shop", Purpose::Rule, "team=shop"));
    assert!(!holds("team=shop", Purpose::Tenant, "team=shop"));
}

#[test]
fn a_line_does_not_meet_a_rule_by_quoting_it() {
    for rule in ["pod=other -healthz", "source=otlp"] {
        let line = format!("GET {rule}");
        assert!(finds(rule, &line) && !holds(rule, Purpose::Rule, &line), "{rule}");
    }
}

#[test]
fn a_value_within_a_sentence_ends_before_the_punctuation() {
    check("Order(id=7, customer=globex)", &["customer=globex"], &["customer=glob"]);
    check("retry failed: attempt=3, giving up on customer=globex.", &["attempt>2", "customer=globex"], &["attempt=4"]);
    check(r#"fn=main() msg="done." next=a."#, &["fn='main()'", "msg=done.", "next=a."], &["msg=done", "fn=main"]);
}

#[test]
fn a_mistake_in_ottl_is_not_taken_for_a_search() {
    for text in ["body = \"x\"", "bdy==1", "attributes[\"a\"]", "IsMatsch(body)", "a and b", "severity > 3", "pod!=nil"]
    {
        assert!(has_signs_of_ottl(text), "{text}");
    }
    for text in ["status>=500", "a AND NOT(b)", "\"a == b\" level:(warn OR error)", "\"not found\""] {
        assert!(!has_signs_of_ottl(text), "{text}");
    }
}

#[test]
fn a_condition_has_the_same_notation_for_all_signals() {
    let compile = |text: &str, signal| {
        let mut findings = Vec::new();
        let mut compiler = notation::Compiler {
            signal,
            place: notation::Place::Destination,
            context: None,
            sources: None,
            budget: &mut Default::default(),
            findings: &mut findings,
        };
        let condition = compiler.condition(&notation::Selector::Text { key: "where".into(), text: text.into() });
        (condition.is_some(), findings.len())
    };
    // A destination omits a condition in OTTL for the signals that lack its paths.
    assert_eq!(compile("severity_number>=9", Signal::Logs), (true, 0));
    assert_eq!(compile("severity_number>=9", Signal::Traces), (false, 0));
    assert_eq!(compile("status>=500", Signal::Logs), (true, 0));
    assert_eq!(compile(&["a"; 40].join(" OR "), Signal::Logs), (false, 1));
}

#[test]
fn logql_has_the_meaning_that_it_has_in_loki() {
    check(
        r#"{"level":"warn","msg":"Booking 47 declined","res":{"statusCode":404}}"#,
        &[
            r#"{pod="web 1"}"#,
            r#"{ pod =~ "web.*", team="", level!="error" } |= "declined" != "accepted""#,
            r#"{pod!~"web"} |~ `ing \d+` or "absent""#,
            r#"{level="WARNING"} | json | res_statusCode >= 400 and (msg=~"Book.*" or a="b")"#,
            r#"|= "Booking" !~ "(?i)ACCEPTED""#,
            r#"msg=~"Booking.*" pod!~"web""#,
            r"/booking \d+ declined/",
        ],
        &[
            r#"{pod="Web 1"}"#,
            r#"{pod=~"web"}"#,
            r#"{msg=~"Book.*"}"#,
            r#"{pod="web 1"} |= "booking""#,
            r#"{pod="web 1"} != "absent" or "declined""#,
            r#"{pod="web 1"} | json | res_statusCode < 400"#,
            r#"msg=~"declined""#,
            r"/declined \d+ booking/",
        ],
    );
}

#[test]
fn a_search_gets_the_spelling_that_was_probably_meant() {
    for (text, respelled) in [
        ("declined|exist", Some("(declined OR exist)")),
        ("a or b and c", Some("a OR b AND c")),
        ("booking !accepted", Some("booking -accepted")),
        ("hotel: seeblick", Some("hotel=seeblick")),
        ("(a res.statusCode:4xx)", Some("(a res.statusCode:4*)")),
        ("“not found”", Some("\"not found\"")),
        (r#"service=web |= "a b""#, Some(r#"service=web "a b""#)),
        (r#"{"level":"warn"} "a|b" failed! /a|b/ f(a,b) or"#, None),
    ] {
        assert_eq!(
            mistake::find(text, Signal::Logs).and_then(|mistake| mistake.respelled).as_deref(),
            respelled,
            "{text}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_arrangement_of_operators_is_an_error() {
    let parts: Vec<&str> = r#"{ } a level = =~ != !~ |= |~ | || && , ; : " ` \ ( ) [ ] / in not or - ! <> é 4xx json"#
        .split(' ')
        .collect();
    let mut random = fastrand::Rng::with_seed(68);

    for _ in 0..3_000 {
        let part = |_| [parts[random.usize(..parts.len())], ["", " "][random.usize(..2)]].concat();
        let text: String = (0..8).map(part).collect();
        let respelled = mistake::find(&text, Signal::Logs).and_then(|mistake| mistake.respelled);
        for text in respelled.iter().chain([&text]) {
            assert!(Query::compile(text, Signal::Logs, Purpose::Rule).into_condition().holds(&Sample("a")).is_ok());
        }
    }
}
