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
    let parser = Parser::new("test", settings, &[], &mut Budget::default()).unwrap();
    let parsed = parser.parse(text.as_bytes(), Reference { at: NOW, is_of_writing: false, received_at: NOW });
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
        (r#"{"level":"error","time":"2026-03-01T10:00:00Z","msg":"it is cut"#, ""),
        (r#"ts=2026-03-01T10:00:00Z msg="level=error \"x\"" level=info traceID=TRACE"#, "TIME info TRACE"),
        (r#"192.0.2.7 - - [01/Mar/2026:11:00:00 +0100] "GET /a HTTP/1.1" 502 157"#, "TIME error"),
        ("2026-03-01T10:00:00Z ERROR 1 --- [main] [TRACE-SPAN] shop.Orders : x", "TIME TRACE SPAN"),
        ("2026-03-01 10:00:00 INFO [shop,TRACE,SPAN] x", "TIME TRACE SPAN"),
        ("\x1b[2m2026-03-01 10:00:00\x1b[0m x span_id=SPAN TraceId: TRACE", "TIME TRACE SPAN"),
        ("the checksum is TRACE", ""),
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
            Format::NginxError,
            r#"2026/03/01 10:00:00 [crit] 7#8: *9 failed, client: ::1, server: a, request: "GET /", host: "h""#,
            "critical pid=7 tid=8 connection=9 message=failed client=::1 server=a request=GET / host=h",
        ),
        (
            Format::ApacheError,
            "[Sun Mar 01 10:00:00.000000 2026] [php:error] [pid 12:tid 13] [client ::1:5] a script failed",
            "error module=php pid=12 tid=13 client=::1:5 message=a script failed",
        ),
        (
            Format::Klog,
            "W0301 10:00:00.000000       1 main.go:7] late",
            "warn thread=1 file=main.go source_line=7 message=late",
        ),
        (
            Format::Postgresql,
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
