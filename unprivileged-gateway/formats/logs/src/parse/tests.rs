use super::*;
use crate::cri::time_text;
use model::pattern::Budget;
use proptest::prelude::*;

/// 2026-11-01T12:00:00Z.
const NOW: u64 = 1_793_534_400_000_000_000;
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const SPAN: &str = "b7ad6b7169203331";

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, field)| ((*name).to_owned(), (*field).to_owned())).collect()
}

/// Returns everything that was read from a text, on one line.
fn shown(settings: &Settings, text: &str) -> String {
    shown_after(settings, text, Reference::of_receipt(NOW), None, &mut History::default())
}

fn shown_after(
    settings: &Settings,
    text: &str,
    reference: Reference,
    level: Option<&str>,
    history: &mut History,
) -> String {
    let parser = Parser::new("test", settings, &[], &mut Budget::default()).unwrap();
    let parsed = parser.parse(text.as_bytes(), reference, level, history);
    let hex = |id: &[u8]| id.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let values = [
        parsed.at.map(|at| time_text(at).to_string()),
        parsed.level.map(str::to_owned),
        parsed.trace_id.map(|id| hex(&id).replace(TRACE, "TRACE")),
        parsed.span_id.map(|id| hex(&id).replace(SPAN, "SPAN")),
        parsed.line.map(|line| format!("line:{}", String::from_utf8_lossy(&line))),
        parsed.failure.map(|failure| format!("failed:{}", failure.name())),
    ];
    let labels = parsed.labels.iter().map(|(name, value)| format!("{{{name}={value}}}"));
    let metadata = parsed.metadata.iter().map(|(name, value)| format!("{name}={value}"));
    values.into_iter().flatten().chain(labels).chain(metadata).collect::<Vec<_>>().join(" ")
}

#[test]
fn auto_reads_the_usual_keys_and_the_usual_places() {
    let table = [
        (r#"{"level":50,"time":1772359200000,"trace_id":"TRACE","span_id":"SPAN"}"#, "TIME error TRACE SPAN"),
        (r#"{"@timestamp":"2026-03-01T10:00:00Z","log":{"level":"WARN"},"trace":{"id":"TRACE"}}"#, "TIME warn TRACE"),
        (r#"{"t":{"$date":"2026-03-01T11:00:00+01:00"},"cart":{"level":"error","time":1}}"#, "TIME"),
        ("{\n  \"log.level\": \"debug\",\n  \"traceparent\": \"00-TRACE-SPAN-01\"\n}", "debug TRACE SPAN"),
        (r#"{"time":12.5,"trace_id":"00000000000000000000000000000000","span_id":"none"}"#, ""),
        (r#"{"time":"2126-03-01T10:00:00Z"}"#, "failed:time"),
        (r#"{"level":"error","time":"2026-03-01T10:00:00Z","msg":"it is cut"#, "error"),
        (r#"ts=2026-03-01T10:00:00Z msg="level=error \"x\"" level=info traceID=TRACE"#, "TIME info TRACE"),
        (r#"192.0.2.7 - - [01/Mar/2026:11:00:00 +0100] "GET /a HTTP/1.1" 502 157"#, "TIME error"),
        ("2026-03-01T10:00:00Z ERROR 1 --- [main] [TRACE-SPAN] shop.Orders : x", "TIME error TRACE SPAN"),
        ("2026-03-01 10:00:00 INFO [shop,TRACE,SPAN] x", "TIME info TRACE SPAN"),
        ("\x1b[2m2026-03-01 10:00:00\x1b[0m x span_id=SPAN TraceId: TRACE", "TIME TRACE SPAN"),
        ("the checksum is TRACE", ""),
        (r#"{"instant":{"epochSecond":1772359200,"nanoOfSecond":0},"contextMap":{"trace_id":"TRACE"}}"#, "TIME TRACE"),
        (r#"{"record":{"level":{"name":"ERROR","no":40},"time":{"timestamp":1772359200.0}}}"#, "TIME error"),
        (r#"{"timeMillis":1772359200000,"Scopes":[{"SpanId":"SPAN","TraceId":"TRACE"}]}"#, "TIME TRACE SPAN"),
        (r#"{"t":1500000000,"timestamp":"2026-03-01T10:00:00Z","time":"2019-03-01T10:00:00Z"}"#, "TIME"),
        ("03/01/26 10:00:00 INFO Task: x", "info failed:time"),
        ("type=LOGIN msg=audit(1772359200.000:5): pid=1", "TIME"),
        ("2026-03-01 10:00:00 CST [7] LOG:  ready", "info failed:time"),
        ("Sun Mar  1 10:00:00 CST 2020 done", "2020-03-01T16:00:00Z failed:time"),
        ("x\n2026-03-01 10:00:00 trace=TRACE", ""),
    ];
    for (text, expected) in table {
        let text = text.replace("TRACE", TRACE).replace("SPAN", SPAN);
        assert_eq!(shown(&Settings::default(), &text), expected.replace("TIME", "2026-03-01T10:00:00Z"), "{text}");
    }
}

#[test]
fn a_field_becomes_a_label_metadata_the_level_the_time_or_the_line() {
    let settings = Settings {
        format: Format::Json,
        level: Choice::Field("how".into()),
        time: Choice::Field("when".into()),
        layouts: vec!["%d.%m.%Y %H:%M".into(), "unix".into()],
        zone: Some("Europe/Vienna".into()),
        trace_id: Choice::Off,
        line: Some("msg".into()),
        labels: pairs(&[("region", "ctx.region")]),
        metadata: pairs(&[("first", "items.0.id"), ("ctx", "ctx"), ("none", "nothing")]),
        ..Settings::default()
    };
    let text = format!(
        r#"{{"level":"info","how":"W","when":"01.07.2026 12:00","trace_id":"{TRACE}","msg":"a\n\u00e4",
            "ctx":{{"region":"eu"}},"items":[{{"id":7}},{{"id":8}}],"nothing":null}}"#
    );
    assert_eq!(
        shown(&settings, &text),
        "2026-07-01T10:00:00Z warn line:a\nä {region=eu} ctx={\"region\":\"eu\"} first=7"
    );
    assert_eq!(shown(&settings, r#"{"when":1772359200,"ctx.region":"us"}"#), "2026-03-01T10:00:00Z {region=us}");
    assert_eq!(shown(&settings, r#"{"when":"soon","msg":"x"}"#), "line:x failed:time");
    assert_eq!(shown(&settings, r#"{"msg":"x"} and more"#), "failed:format");
}

#[test]
fn named_formats_give_their_fields() {
    let table = [
        (
            Format::NginxAccess,
            r#"::1 - ann [01/Mar/2026:10:00:00 +0000] "GET /a?b HTTP/1.1" 404 0 "-" "curl \"8\"""#,
            r#"warn client=::1 user=ann status=404 bytes=0 method=GET path=/a?b protocol=HTTP/1.1 user_agent=curl "8""#,
        ),
        (
            Format::named("nginx_error").unwrap(),
            r#"2026/03/01 10:00:00 [crit] 7#8: *9 failed, client: ::1, server: a, request: "GET /", host: "h""#,
            "critical pid=7 tid=8 connection=9 message=failed client=::1 server=a request=GET / host=h",
        ),
        (
            Format::named("apache_error").unwrap(),
            "[Sun Mar 01 10:00:00.000000 2026] [php:error] [pid 12:tid 13] [client ::1:5] a script failed",
            "error module=php pid=12 tid=13 client=::1:5 message=a script failed",
        ),
        (
            Format::named("klog").unwrap(),
            "W0301 10:00:00.000000       1 main.go:7] late",
            "warn thread=1 file=main.go source_line=7 message=late",
        ),
        (
            Format::named("postgresql").unwrap(),
            "2026-03-01 11:00:00.000 CET [77] ann@shop LOG:  duration: 1.5 ms",
            "info pid=77 user=ann database=shop message=duration: 1.5 ms duration_ms=1.5",
        ),
        (Format::Logfmt, r#"time=2026-03-01T10:00:00Z word a="b c" d= e=f"#, "a=b c e=f"),
    ];
    for (format, text, expected) in table {
        for format in [format, Format::Auto] {
            let settings = Settings { format, keeps_all: true, ..Settings::default() };
            assert_eq!(shown(&settings, text), format!("2026-03-01T10:00:00Z {expected}"), "{format:?}");
        }
        assert_eq!(shown(&Settings { format, ..Settings::default() }, "something else"), "failed:format");
    }
}

#[test]
fn a_name_goes_before_a_number_and_a_number_has_the_scale_of_its_key() {
    let table = [
        (r#"{"severity":17}"#, "error"),
        (r#"{"severity":3}"#, "error"),
        (r#"{"severity":400}"#, "warn"),
        (r#"{"severity_number":3}"#, "trace"),
        (r#"{"levelno":20}"#, "info"),
        (r#"{"level":20}"#, "debug"),
        (r#"{"level":17}"#, "error"),
        (r#"{"level":35}"#, ""),
        (r#"{"level":20,"levelname":"INFO"}"#, "info"),
        (r#"{"severity":"critical","level":"info"}"#, "info"),
    ];
    for (text, level) in table {
        assert_eq!(shown(&Settings::default(), text), level, "{text}");
        assert_eq!(crate::level::detect(text.as_bytes()).unwrap_or_default(), level, "{text}");
    }
    let level_values = pairs(&[("loud", "warning"), ("99", "fatal")]);
    let python = Settings { level_scale: Some(crate::level::Scale::Python), level_values, ..Settings::default() };
    assert_eq!(["20", "99", "LOUD"].map(|value| shown(&python, &format!("level={value}"))), ["info", "fatal", "warn"]);
    let all = Settings { keeps_all: true, ..Settings::default() };
    assert_eq!(shown(&all, "severity=critical level=info"), "info severity=critical");
}

#[test]
fn a_guess_that_contradicts_the_sender_is_not_used() {
    let runtime = Reference { is_of_writing: true, ..Reference::of_receipt(NOW) };
    let read = |settings: &Settings, text| shown_after(settings, text, runtime, Some("warn"), &mut History::default());
    let table = [
        (r#"{"time":"2026-11-01T11:59:00Z","level":"info"}"#, "2026-11-01T11:59:00Z info"),
        (r#"{"time":"2026-11-01T09:00:00Z"}"#, "failed:contradicted"),
        (r#"{"time":1500000000}"#, "failed:contradicted"),
        ("2026-11-01T09:00:00Z\tinfo\tfrom a buffer", "2026-11-01T09:00:00Z info"),
        ("2019-11-01T09:00:00Z\tinfo\tfrom an old file", "info failed:contradicted"),
        ("DEBUG mode is on", "failed:contradicted"),
        ("WARN late", ""),
    ];
    for (text, expected) in table {
        assert_eq!(read(&Settings::default(), text), expected, "{text}");
    }
    let named = Settings { time: Choice::Field("time".into()), ..Settings::default() };
    assert_eq!(read(&named, r#"{"time":1500000000}"#), "2017-07-14T02:40:00Z");
}

#[test]
fn the_record_before_refutes_a_date_in_the_data_and_decides_the_hour_that_occurs_twice() {
    let settings = Settings { zone: Some("Europe/Vienna".into()), ..Settings::default() };
    let mut history = History::default();
    let table = [
        ("2025-10-26 02:59:00 INFO a", "2025-10-26T00:59:00Z info"),
        ("2019-03-01 08:00:00 order 7", "failed:contradicted"),
        ("2019-03-01 08:00:01 order 8", "failed:contradicted"),
        ("2025-10-26 02:58:59 INFO b", "2025-10-26T00:58:59Z info"),
        ("2025-10-26 02:01:00 INFO c", "2025-10-26T01:01:00Z info"),
        ("2025-10-26 02:59:30 INFO d", "2025-10-26T01:59:30Z info"),
    ];
    for (text, expected) in table {
        assert_eq!(shown_after(&settings, text, Reference::of_receipt(NOW), None, &mut history), expected, "{text}");
    }
}

#[test]
fn line_keeps_the_lines_in_which_no_field_was_found() {
    let with_line = |settings| Settings { line: Some("msg".into()), level: Choice::Off, ..settings };
    let regex = |regex: &str| with_line(Settings { regex: Some(regex.into()), ..Settings::default() });
    for expression in [r"^\w+ (?P<msg>.*)", r"^\w+ (?P<msg>.*)$", r"(?s)^\w+ (?P<msg>.*)", r"^\w+ (?P<msg>.*\n?)"] {
        assert_eq!(shown(&regex(expression), "a b\n\tat c\n\tat d"), "line:b\n\tat c\n\tat d", "{expression}");
    }
    assert_eq!(shown(&regex(r"(?s)^\w+ (?P<msg>\w+)(?P<trace>.*)"), "a b\n\tat c"), "line:b");
    assert_eq!(shown(&with_line(Settings::default()), "msg=cannot connect a=1"), "line:cannot connect");
    assert_eq!(shown(&with_line(Settings::default()), "a=1 msg=b c=2\n\tat c"), "line:b\n\tat c");
}

#[test]
fn variants_of_a_format_give_the_right_fields_or_none() {
    let request = r#"[01/Mar/2026:10:00:00 +0000] "-" 400 -"#;
    let table = [
        (
            format!("shop.example.org:443 192.0.2.1 - - {request}"),
            "client=192.0.2.1 status=400 host=shop.example.org:443",
        ),
        (format!("192.0.2.1, 192.0.2.2 - ann {request}"), "client=192.0.2.1 user=ann status=400"),
        (format!("192.0.2.1 - Ann Lee {request}"), "client=192.0.2.1 user=Ann Lee status=400"),
        (format!("Mar  1 10:00:00 web nginx: 192.0.2.1 - - {request}"), "status=400"),
        ("msg='it's paid' a=1, b=2,3 c=4,".to_owned(), "msg=it's paid a=1 b=2,3 c=4,"),
        ("paid \x1b[36muser=\x1b[0mu1 \x1b[3mn\x1b[0m\x1b[2m=\x1b[0m7\x1b[0m".to_owned(), "user=u1 n=7"),
        (format!("a.BException: x\n192.0.2.1 - - {request}"), ""),
    ];
    for (text, expected) in table {
        let found = shown(&Settings { keeps_all: true, ..Settings::default() }, &text);
        assert_eq!(found.trim_start_matches("2026-03-01T10:00:00Z warn "), expected, "{text}");
    }
    let redis = Settings { format: Format::named("redis").unwrap(), keeps_all: true, ..Settings::default() };
    assert_eq!(shown(&redis, "1:M 01 Mar 2026 10:00:00.000 # no"), "2026-03-01T10:00:00Z warn pid=1 role=M message=no");
}

#[test]
fn an_example_in_place_of_a_layout_gets_a_warning() {
    let warnings = |layout: &str| {
        let settings = Settings { layouts: vec![layout.into()], ..Settings::default() };
        Parser::new("test", &settings, &[], &mut Budget::default()).unwrap().warnings().len()
    };
    assert_eq!(["2022-02-17 06:06:07.1715", "2006-01-02 15:04:05.000"].map(warnings), [1, 0]);
}

#[test]
fn all_fields_are_flattened_and_limited_in_number() {
    let settings = Settings { keeps_all: true, ..Settings::default() };
    assert_eq!(shown(&settings, r#"{"a":{"b":{"c":1},"d":[1, 2]},"level":"info"}"#), "info a.b.c=1 a.d=[1, 2]");
    let many: String = (0..500).map(|n| format!("k{n}=v ")).collect();
    assert_eq!(shown(&settings, &many).split(' ').count(), ALL_FIELDS_MAX);
    let deep = format!("{}1{}", r#"{"a":"#.repeat(100_000), "}".repeat(100_000));
    assert!(shown(&settings, &deep).starts_with(r#"a.a.a.a.a.a.a.a.a={"a":"#));
}

#[test]
fn invalid_settings_name_their_key() {
    let regex = |regex: &str| Settings { regex: Some(regex.into()), ..Settings::default() };
    let table = [
        (regex("(?P<a>"), "regex"),
        (regex("(a)"), "regex"),
        (Settings { format: Format::Json, ..regex("(?P<a>.)") }, "regex"),
        (Settings { labels: pairs(&[("x", "b")]), ..regex("(?P<a>.)") }, "labels.x"),
        (Settings { format: Format::None, line: Some("msg".into()), ..Settings::default() }, "line"),
        (Settings { zone: Some("Mars".into()), ..Settings::default() }, "time.zone"),
        (Settings { layouts: vec!["yyyy".into()], ..Settings::default() }, "time.layout"),
    ];
    for (settings, path) in table {
        let errors = Parser::new("test", &settings, &[], &mut Budget::default()).unwrap_err();
        assert_eq!(errors.iter().map(|error| &error.path).collect::<Vec<_>>(), [path], "{settings:?}");
    }
}

proptest! {
    #[test]
    fn any_text_never_panics(text in r#"([{}\[\]"\\=: ,\n-]|time|trace_id|01/Mar/| 200 |0af7651916cd43dd|é){0,24}"#) {
        shown(&Settings { keeps_all: true, ..Settings::default() }, &text);
    }
}
