//! Pathological inputs, and secrets in every possible position.

use super::meaning::LOKI;
use super::{alloy, tests_dir};
use convert::{Input, SourceFormat, convert};
use proptest::prelude::*;
use std::time::Duration;

/// The value of every secret.
const MARKER: &str = "hunter2";

fn any(text: String) -> String {
    match convert(SourceFormat::Alloy, vec![Input { name: "a.alloy".into(), text }]) {
        Ok(done) => format!("{}{}{}", done.yaml, done.report, done.losses.join("\n")),
        Err(unreadable) => unreadable.to_string(),
    }
}

/// Returns the CPU time of this thread, which does not grow while other programs take the CPUs.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    let user_ticks = stat.rsplit(") ").next().unwrap().split(' ').nth(11).unwrap();
    Duration::from_millis(10 * user_ticks.parse::<u64>().unwrap())
}

#[test]
fn a_secret_is_never_copied_nor_quoted() {
    let text = r#"
        prometheus.scrape "s" {
            targets = [{ __address__ = "a:1", __param_token = "hunter2" }]
            params = { api_key = ["hunter2"] }
            basic_auth { username = "u" password_file = "/x" }
            forward_to = [prometheus.remote_write.w.receiver]
        }
        prometheus.remote_write "w" {
            external_labels = { secret = "hunter2" }
            endpoint {
                url = "http://u:hunter2@b/api/v1/push?x=1&token=hunter2"
                headers = { "X-Some" = "hunter2", Authorization = "Bearer hunter2" }
                bearer_token = coalesce(sys.env("T"), "hunter2")
                oauth2 { client_id = "c" client_secret = "hunter2" token_url = "http://hunter2:x@t/" endpoint_params = { token = "hunter2" } }
                tls_config { key_pem = "hunter2" ca_file = "/ca" }
            }
            endpoint { url = "http://" + sys.env("U") + ":hunter2@b/" basic_auth { username = "u" password = "hunter2" + sys.env("X") } }
        }
    "#;
    // The text has several settings on one line, which Alloy does not allow.
    let text = text
        .replace(" basic_auth {", "\nbasic_auth {")
        .replace(" password", "\npassword")
        .replace(" client_", "\nclient_");
    let text = text
        .replace(" token_url", "\ntoken_url")
        .replace(" endpoint_params", "\nendpoint_params")
        .replace(" ca_file", "\nca_file");
    let text = text.replace("{ url", "{\nurl").replace("} }", "}\n}");
    let done = alloy(&text);
    assert!(
        done.yaml.contains("password_file:") && done.yaml.contains("http://b/api/v1/push?x=1")
            || done.yaml.contains("http://b/api/v1/push"),
        "{}",
        done.yaml
    );
    let all = any(text.clone());
    assert!(!all.contains(MARKER), "{all}");
    // Wherever the text is broken, the error shows no secret either.
    for (at, _) in text.match_indices(['"', '}', '\n']) {
        let broken = format!("{}]{}", &text[..at], &text[at..]);
        assert!(!any(broken.clone()).contains(MARKER), "{}", any(broken));
    }
}

#[test]
#[ignore = "slow"]
fn expanding_references_take_bounded_time() {
    let start = cpu_time();
    let mut doubling = "prometheus.remote_write \"w\" {\nendpoint {\nurl = \"http://a/\"\n}\n}\n\
        prometheus.scrape \"s\" {\ntargets = discovery.relabel.r0.output\n\
        forward_to = [prometheus.remote_write.w.receiver]\n}\n"
        .to_owned();
    for at in 0..40 {
        let next = at + 1;
        doubling.push_str(&format!(
            "discovery.relabel \"r{at}\" {{\n\
            targets = concat(discovery.relabel.r{next}.output, discovery.relabel.r{next}.output)\nrule {{\n\
            target_label = \"a\"\n}}\n}}\n"
        ));
    }
    assert!(any(doubling).contains("too many"));
    assert!(any("a = ".to_owned() + &"[".repeat(100_000)).contains("nesting is deeper than"));
    assert!(any("a = ".to_owned() + &"-".repeat(100_000) + "1").contains("nesting is deeper than"));
    assert!(any("a = [".to_owned() + &"1,".repeat(100_000) + "]").contains("there are more than"));
    let circle = "prometheus.relabel \"a\" {\nforward_to = [prometheus.relabel.b.receiver]\n}\n\
        prometheus.relabel \"b\" {\nforward_to = [prometheus.relabel.a.receiver]\n}\n";
    assert!(any(circle.to_owned()).contains("it was skipped"));
    // Every step leads to every destination, with many rules in each.
    let ends: String = (0..400)
        .map(|n| format!("prometheus.remote_write \"w{n}\" {{\nendpoint {{\nurl = \"http://a/{n}\"\n}}\n}}\n"))
        .collect();
    let all: String = (0..400).map(|n| format!("prometheus.remote_write.w{n}.receiver,")).collect();
    let rules = "rule {\ntarget_label = \"a\"\n}\n".repeat(500);
    let steps: String = (0..20)
        .map(|n| {
            format!(
                "prometheus.relabel \"r{n}\" {{\nforward_to = [{all}]\n{rules}}}\n\
        prometheus.scrape \"s{n}\" {{\ntargets = []\nforward_to = [prometheus.relabel.r{n}.receiver]\n}}\n"
            )
        })
        .collect();
    assert!(any(format!("{ends}{steps}")).len() < 16 << 20);
    // Every element that can be repeated is repeated many times.
    let many = |count: usize, one: &dyn Fn(usize) -> String| (0..count).map(one).collect::<String>();
    let sent = |settings: String, targets: String| {
        format!(
            "prometheus.scrape \"s\" {{\ntargets = [{targets}]\nforward_to = [prometheus.remote_write.w.receiver]\n\
             }}\nprometheus.remote_write \"w\" {{\n{settings}}}\n"
        )
    };
    let labels = many(10_000, &|n| format!("l{n} = 1,"));
    assert!(
        any(sent(format!("external_labels = {{{labels}}}\nendpoint {{\nurl = \"http://a/\"\n}}\n"), String::new()))
            .contains("l9999")
    );
    let headers = many(5_000, &|_| "h = \"a\",".to_owned());
    assert!(
        any(sent(format!("endpoint {{\nurl = \"http://a/\"\nheaders = {{{headers}}}\n}}\n"), String::new()))
            .contains("-h-")
    );
    let targets = many(3_000, &|n| format!("{{ __address__ = \"a:1\", l = \"{n}\" }},"));
    assert!(any(sent("endpoint {\nurl = \"http://a/\"\n}\n".to_owned(), targets)).contains("s-2999"));
    let parsers = "stage.regex { expression = \"(?P<a>.)\" }\nstage.labels { values = { a = \"\" } }\n".repeat(3_000);
    let parsing = format!(
        "loki.source.journal \"j\" {{ forward_to = [loki.process.p.receiver] }}\n{LOKI}\
         loki.process \"p\" {{\nforward_to = [loki.write.l.receiver]\n{parsers}}}\n"
    );
    assert!(any(parsing).contains("more than 100 parsers"));
    // The limit is far above the actual time, and far below the time to follow every path.
    let used = cpu_time() - start;
    assert!(used < Duration::from_secs(60), "{used:?}");
}

/// Every format other than Alloy's.
const OTHERS: [(SourceFormat, &str); 6] = [
    (SourceFormat::Prometheus, "others/prometheus.yml"),
    (SourceFormat::Promtail, "others/promtail.yml"),
    (SourceFormat::Promtail, "others/parsing.yml"),
    (SourceFormat::Otelcol, "others/otelcol.yml"),
    (SourceFormat::Otelcol, "others/filelog.yml"),
    (SourceFormat::Otelcol, "others/site.yml"),
];

#[test]
fn nested_aliases_are_bounded() {
    let mut bomb = "a0: &a0 [ x, x, x, x, x, x, x, x, x, x ]\n".to_owned();
    for at in 1..12 {
        bomb.push_str(&format!("a{at}: &a{at} [ {} ]\n", format!("*a{}, ", at - 1).repeat(10)));
    }
    for (from, _) in OTHERS {
        let reported = convert(from, vec![Input { name: "a.yml".into(), text: bomb.clone() }]);
        assert!(reported.is_err_and(|unreadable| unreadable.to_string().contains("there are more than")));
    }
}

proptest! {
    #[test]
    fn arbitrary_text_does_not_panic(text in "[\\PC\n\"`{}\\[\\]=.,()]{0,200}") {
        for (from, _) in OTHERS {
            let _ = convert(from, vec![Input { name: "a.yml".into(), text: text.clone() }]);
        }
        any(text);
    }

    #[test]
    #[ignore = "slow"]
    fn damaged_yaml_does_not_panic(from in 0_usize..2_000, length in 0_usize..100, which in 0..OTHERS.len()) {
        let (kind, name) = OTHERS[which];
        let mut text = std::fs::read_to_string(tests_dir().join(name)).expect("failed to read the test file");
        let from = from % text.len();
        let piece = text.get(from..(from + length).min(text.len())).unwrap_or_default().len();
        text.replace_range(from..from + piece, "");
        let _ = convert(kind, vec![Input { name: "a.yml".into(), text }]);
    }

    /// The inputs are valid files with a piece cut out, doubled or moved.
    #[test]
    #[ignore = "slow"]
    fn damaged_alloy_file_does_not_panic(
        from in 0_usize..8_000, length in 0_usize..400, to in 0_usize..8_000, which in 0_usize..3
    ) {
        let name = ["alloy/gateway.alloy", "alloy/collector.alloy", "alloy/site.alloy"][which];
        let text = std::fs::read_to_string(tests_dir().join(name)).expect("failed to read the test file");
        let from = from % text.len();
let to = to % text.len();
        let piece = text.get(from..(from + length).min(text.len())).unwrap_or_default().to_owned();
        let mut damaged = text.clone();
        damaged.replace_range(from..from + piece.len(), "");
        any(damaged);
        any(format!("{}{piece}{}", &text[..to], &text[to..]));
    }
}
