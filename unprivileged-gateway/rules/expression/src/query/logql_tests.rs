//! Compares queries with what Loki selects. The results are model-labelled, from Loki's documentation and source.

use super::*;
use crate::{Arena, Fault, Field, Layer, Name, Value};

/// A line of the stream `{app="web"}`, from which a parser of the gateway has read `user=bob`.
struct Line<'a>(&'a str);

impl Record for Line<'_> {
    fn field<'a>(&'a self, field: Field, _: &'a Arena) -> Result<Value<'a>, Fault> {
        Ok(match field {
            Field::Body => self.0.into(),
            Field::LogLevel => logs::level::detect(self.0.as_bytes()).unwrap_or_default().into(),
            Field::Service | Field::Source => "shop".into(),
            _ => field.unset(),
        })
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, _: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        let (key, value) = if layer == Layer::Parsed { ("user", "bob") } else { ("app", "web") };
        Ok(name.has_key(key.as_bytes()).then(|| value.into()))
    }
}

/// Each row has a pipeline, lines that it selects, and lines that it does not select.
const MODEL: &[(&str, &[&str], &[&str])] = &[
    ("| json | n != 200", &[r#"{"n":503}"#, r#"{"n":"503"}"#], &[r#"{"n":2e2}"#, r#"{"n":null}"#, "{}", "n=503"]),
    ("| json | n == 200", &[r#"{"n":200.0}"#], &[r#"{"n":[200]}"#, r#"{"N":200}"#, "n==200"]),
    ("| json | n < 5", &[r#"{"n":-1}"#, r#"{"n":"many"}"#, r#"{"n":" 7"}"#, r#"{"n":true}"#], &[r#"{"n":5}"#]),
    ("| logfmt | took > 1m30s", &["took=1.6m", "took=7", "took=1d"], &["took=90s", "took=-2h", "took=0", "took="]),
    ("| logfmt | n >= 500", &["n=500", "n=200,"], &["n=200", "n=200 n=500", r#"{"n":500}"#]),
    (
        r#"| json | user="bob""#,
        &[r#" {"user":"b\u006fb"} tail"#, r#"{"user":"bob","cut":"#, r#"{"user":null," user ":"bob"}"#],
        &["refused for user=bob today", r#"INFO {"user":"bob"}"#, r#"{"user":"Bob"}"#, r#"{"a":NaN,"user":"bob"}"#],
    ),
    (r#"| json | user!="bob""#, &["user=bob", "{}"], &[r#"{"user":"bob"}"#]),
    (
        r#"| logfmt | user="bob""#,
        &["refused for user=bob today", r#"a="x y" user="bob""#, "user= a=b=c user=bob"],
        &["user=bob,", "(user=bob)", r#"msg="for user=bob now""#, "user=bob=1", r#"a="open user=bob"#],
    ),
    (r#"| json | logfmt | a="1""#, &["a=1", r#"{"a":1}"#], &["a: 1"]),
    (r#"| json | a="1" | logfmt"#, &[r#"{"a":1}"#], &["a=1"]),
    (r#"| json | a_b="1""#, &[r#"{"a":{"b":1}}"#, r#"{"a-b":1}"#, r#"{"aéb":1}"#], &[r#"{"c":{"a_b":1}}"#]),
    (r#"| json | a_0="1" or _2x="1""#, &[r#"{"a":{"0":1}}"#, r#"{"2x":1}"#], &[r#"{"a":[1]}"#]),
    (r#"| json | a="""#, &[r#"{"a":{"b":1}}"#, r#"{"a":[1]}"#], &[r#"{"a":false}"#]),
    (r#"| json | level="info""#, &[r#"{"level":"info"}"#], &[r#"{"level":"INFO"}"#, "INFO started"]),
    (r#"| json | level="WARNING""#, &[r#"{"level":"WARNING"}"#], &[r#"{"level":"warn"}"#]),
    (r#"| detected_level="info""#, &["INFO started"], &["ERROR failed"]),
    (r#"| logfmt | line=7, source="a.go", service="db""#, &["line=7 source=a.go service=db"], &["line=7"]),
    (r#"| logfmt | app="web" | app_extracted="db""#, &["app=db"], &["app=web"]),
    ("| logfmt | a=1 or b=1 and c=1", &["a=1", "b=1 c=1"], &["b=1"]),
    (r#"!= "caf\u00e9""#, &[r"caf\u00e9"], &["café opened"]),
    (r#"|= "\x1b[32m" or "\033[0m" or "\xc3\xa9\a""#, &["\x1b[32m", "\x1b[0m", "é\x07"], &[r"\x1b[32m"]),
    (r#"|= `\n` |~ "\\bid\x2e""#, &[r"\n ids"], &["\n ids", r"\n bids"]),
];

#[test]
fn an_accepted_query_selects_what_loki_selects() {
    for (pipeline, selected, others) in MODEL {
        let text = format!(r#"{{app="web"}} {pipeline}"#);
        assert_eq!(mistake::find(&text, Signal::Logs), None, "{text}");
        for line in selected.iter().chain(*others) {
            for purpose in [Purpose::Search, Purpose::Rule] {
                let query = Query::compile(&text, Signal::Logs, purpose);
                assert_eq!(query.matches(&Line(line)), selected.contains(line), "{text} with {line}");
            }
        }
    }
}

#[test]
fn any_other_query_is_a_mistake_that_still_loads() {
    for (pipeline, named, is_ambiguous) in [
        (r#"| json | __error__ = """#, "`__error__`", false),
        (r#"| a="b" | __error_details__!="""#, "`__error_details__`", false),
        ("| json | size != 2KB", "`2KB`", false),
        ("| json | level >= warn", "`warn`", false),
        ("| json | a=1, b=1 or c=1", "comma", false),
        (r#"!= "\xff""#, "UTF-8", false),
        (r#"| level = "info""#, "without a parser", true),
        (r#"|~ "\bid\b""#, "backspace", true),
    ] {
        let text = format!(r#"{{app="web"}} {pipeline}"#);
        let found = mistake::find(&text, Signal::Logs).expect(&text);
        assert!(found.what.contains(named) && found.ambiguity.is_some() == is_ambiguous, "{found:?}");
        assert!(!has_signs_of_ottl(&text), "{text}");
    }
}

#[test]
fn traceql_is_called_by_its_name() {
    for text in ["{ duration > 100ms }", "{ status = error }", r#"{ resource.service.name = "a" }"#, r#"{.a="b"}"#] {
        assert!(mistake::find(text, Signal::Traces).unwrap().what.starts_with("TraceQL"), "{text}");
    }
    assert_eq!(mistake::find(r#"{service="shop"} | duration > 1s"#, Signal::Traces), None);
}
