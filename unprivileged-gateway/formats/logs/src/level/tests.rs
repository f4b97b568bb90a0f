use super::*;
use crate::level_names::NAMES;
use proptest::prelude::*;

#[test]
fn levels_are_found_where_programs_write_them() {
    let table: &[(&str, Option<&str>)] = &[
        (r#"192.0.2.7 - - "GET /log?level=error HTTP/1.1" 200"#, None),
        ("GET /ERROR/log?a=1&level=error", None),
        (r#"msg="search for \"x\" level=error ERROR" level=info"#, Some("info")),
        (r#"{"filter":{"level":"error"},"level":"info"}"#, Some("info")),
        (r#"{"msg":"ERROR","log":{"level":"warn"}}"#, Some("warn")),
        (r#"{"levelname": "ERROR"}"#, Some("error")),
        ("DEBUG=false LOG_LEVEL=debug battery_level=critical", None),
        ("INFO set level=debug", Some("info")),
        ("[2026-01-01] app.ERROR: x", Some("error")),
        (r#""2026-01-01","WARN","x""#, Some("warn")),
        ("\x1b[31mERROR\x1b[0m x", Some("error")),
        (r#"{"ts":1,"level":"warn","msg":"x"}"#, Some("warn")),
        (r#"{"severity" : "ERROR","message":"level"}"#, Some("error")),
        (r#"{"log":"{\"lvl\":\"dbg\"}"}"#, Some("debug")),
        ("ts=2026-01-01 level=info msg=\"error happened\"", Some("info")),
        ("level=nonsense ERROR x", Some("error")),
        ("I0102 15:04:05.000000       1 main.go:1] hello", Some("info")),
        ("E0102 15:04:05.000000       1 main.go:1] hello", Some("error")),
        ("2026-01-01 10:00:00 WARN  [main] c.e.App - x", Some("warn")),
        ("2026/01/01 10:00:00 [error] 7#7: *1 open() failed", Some("error")),
        ("<critical> x", Some("critical")),
        ("error: no such file", Some("error")),
        ("panic: runtime error", Some("fatal")),
        (r#"{"level":50,"time":1772359200000,"msg":"pino"}"#, Some("error")),
        (r#"{"level":30,"msg":"pino"}"#, Some("info")),
        (r#"{"level":2,"msg":"verbosity"}"#, None),
        (&format!(r#"{{"message":"{}","level":"error"}}"#, "long ".repeat(200)), Some("error")),
        (&format!("2026-03-01 10:00:00.123 [exec-1] [trace={0} span={0}] ERROR x", "a".repeat(32)), Some("error")),
        (&format!("{} ERROR is only a word here", "many words ".repeat(10)), None),
        ("01-Mar-2026 10:00:00.123 SEVERE [main] a listener failed", Some("error")),
        ("01-Mar-2026 10:00:00.123 FINE [main] a listener started", Some("debug")),
        ("Mar 01, 2026 10:00:00 AM shop.Orders take\nWARNING: late", Some("warn")),
        ("fail: Shop.Orders[13]", Some("error")),
        ("dbug: Shop.Orders[13]", Some("debug")),
        ("trce: Shop.Orders[13]", Some("trace")),
        ("FAIL example.org/shop 0.1s, and all is FINE again", None),
        ("[10:00:00 FTL] the host has ended", Some("fatal")),
        ("2026-03-01 10:00:00.123 +01:00 [Verbose] a detail", Some("trace")),
        ("[Sun Mar 01 10:00:00.123456 2026] [php:error] [pid 12] a script failed", Some("error")),
        ("[Sun Mar 01 10:00:00.123456 2026] [ssl:trace3] [pid 12] x", Some("trace")),
        (r#"{"t":{"$date":"2026-03-01T10:00:00.123+00:00"},"s":"E","c":"STORAGE"}"#, Some("error")),
        (r#"{"s":"E"}"#, None),
        ("ERRO[0001] no connection", Some("error")),
        ("2026-03-01 10:00:00.123 UTC [77] LOG:  statement: DELETE FROM a WHERE severity='debug'", Some("info")),
        ("E12:  the code of an error is not a level", None),
        ("2026-03-01 10:00:00.123 UTC [77] STATEMENT:  DELETE FROM a WHERE severity='debug'", None),
        ("2026-03-01 10:00:00.123 UTC [77] DEBUG2:  checkpoint", Some("debug")),
        ("Traceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 1", Some("error")),
        ("  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 1", Some("error")),
        ("Process Process-1:\nTraceback (most recent call last):\n  File \"a.py\", line 1", Some("error")),
        ("a list:\n  ERROR codes", None),
        ("an error in prose", None),
        ("2026-03-01 10:00:00 the level is now DEBUG", None),
        ("Enabling DEBUG mode", None),
        ("2026/03/01 10:00:00 trace export failed", None),
        ("2026/03/01 10:00:00 cannot set level=debug: denied", None),
        ("2026-03-01 10:00:00,000 trace ERROR cannot load", Some("error")),
        (r#"{"LogLevel":5}"#, Some("critical")),
        (r#"{"Level":4}"#, None),
        ("2026-03-01 10:00:00 TRACE /a 405", None),
        ("2026-03-01 10:00:00 Alert sent to ann", None),
        ("2026-03-01 10:00:00 shop INFO paid", Some("info")),
        ("2026-03-01 10:00:00 Warning slow", Some("warn")),
        ("ReferenceError: x\n  at a (b.js:1:1)", Some("error")),
        (r#"{"@t":"2026-03-01T10:00:00Z","@mt":"paid"}"#, Some("info")),
        (r#"{"@t":"2026-03-01T10:00:00Z","@mt":"paid","@l":"Error"}"#, Some("error")),
        ("MY_ERROR_CODE is 7", None),
        ("TERRORS", None),
        ("levels of water: high", None),
        ("127.0.0.1 - - \"GET / HTTP/1.1\" 200", None),
        ("", None),
        ("I", None),
        ("level", None),
    ];
    for (line, expected) in table {
        assert_eq!(detect(line.as_bytes()), *expected, "{line}");
    }
}

#[test]
fn every_name_is_found_at_every_offset() {
    for (level, name) in NAMES.iter().flat_map(|(level, names)| names.iter().map(move |name| (*level, name))) {
        for (before, after) in (0..80).flat_map(|before| [(before, 0), (before, 50)]) {
            let line = format!("{:before$}{}{:after$}", "", name.to_uppercase(), "");
            assert_eq!(detect(line.as_bytes()), Some(level), "{line:?}");
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_lines_never_panic(line in prop::collection::vec(any::<u8>(), 0..700)) {
        let _ = detect(&line);
    }

    #[test]
    fn near_miss_keys_never_panic(line in "[ls]?(level|lvl|severity)?[\":= \\\\]{0,4}[a-z]{0,6}") {
        let _ = detect(line.as_bytes());
    }
}
