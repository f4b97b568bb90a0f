//! Alloy's modules, loops and functions.

use super::meaning::check;
use super::parts::assert_in;
use convert::{Converted, Input, SourceFormat, convert_with};
use std::path::Path;

const MIMIR: &str = "prometheus.remote_write \"m\" {\nendpoint { url = \"http://m/push\" }\n}\n";
const TO: &str = "to = [prometheus.remote_write.m.receiver]";
/// A module that scrapes one address.
const PROGRAM: &str = r#"declare "program" {
    argument "address" { }
    argument "to" { }
    argument "team" {
        optional = true
        default = "none"
    }
    argument "path" { optional = true }
    prometheus.scrape "it" {
        targets = [{ __address__ = argument.address.value, team = argument.team.value }]
        metrics_path = argument.path.value
        forward_to = argument.to.value
    }
}
"#;

/// Converts `conf/main.alloy` in the directory `/work`, which also has these files.
fn with_files(main: &str, files: &[(&str, &str)]) -> Result<Converted, String> {
    let read = |path: &Path| {
        let is_read = |name: &Path| name == path || name.parent() == Some(path);
        let found = files.iter().map(|(name, text)| (Path::new("/work").join(name), text));
        let found = found.filter(|(name, _)| is_read(name));
        let found: Vec<_> =
            found.map(|(name, text)| Input { name: name.display().to_string(), text: (*text).to_owned() }).collect();
        (!found.is_empty()).then_some(Ok(found))
    };
    let input = Input { name: "conf/main.alloy".into(), text: main.into() };
    let surroundings = convert::Surroundings { dir: "/work".as_ref(), read: &read, send_to: None };
    convert_with(surroundings, SourceFormat::Alloy, vec![input]).map_err(|error| error.to_string())
}

fn used(module: &str) -> String {
    format!("{module} \"cart\" {{\naddress = \"cart:80\"\n{TO}\n}}\n{MIMIR}")
}

#[test]
fn each_use_of_a_module_has_its_own_arguments_and_the_job_that_alloy_gave_it() {
    let search = format!("program \"search\" {{\naddress = \"s:80\"\nteam = \"find\"\npath = \"/m\"\n{TO}\n}}\n");
    let jobs = [
        "cart-it: targets: [ cart:80 ] interval: 1m native_histograms: false clustered: false \
         labels: job: program.cart/prometheus.scrape.it team: none",
        "search-it: targets: [ s:80 ] interval: 1m native_histograms: false path: /m",
        "job: program.search/prometheus.scrape.it team: find",
    ];
    check(&(used("program") + &search + PROGRAM), &jobs, &[]);
}

#[test]
fn exports_connect_nested_modules_and_each_use_has_its_own_destination() {
    let text = r#"
        declare "backend" {
            argument "host" { }
            prometheus.remote_write "w" {
                endpoint { url = "http://" + argument.host.value + "/push" }
            }
            export "input" { value = prometheus.remote_write.w.receiver }
        }
        declare "site" {
            argument "name" { }
            program "p" {
                address = argument.name.value + ":80"
                to = [backend.b.input]
            }
            backend "b" { host = argument.name.value }
        }
        site "a" { name = "a" }
        site "b" { name = "b" }
    "#;
    let result = check(&(text.to_owned() + PROGRAM), &["a-b-w: url: http://a/push", "b-b-w: url: http://b/push"], &[]);
    let (first, second) = result.split_once("b-b-w:").expect("there are two destinations");
    assert_in(first.split_once("a-b-w:").unwrap_or_default().1, &["where:", "site", "a/program"]);
    assert_in(second, &["where:", "b/program"]);
}

#[test]
fn a_module_does_not_see_the_components_around_it() {
    let module = PROGRAM.replace("argument.to.value", "[prometheus.remote_write.m.receiver]");
    check(&(module + &used("program")), &[], &["old/file:12: program.cart/prometheus.scrape.it: it forwards to"]);
}

#[test]
fn imports_are_read_from_files_directories_and_strings() {
    let outer = r#"
        import.file "inner" { filename = file.path_join(module_path, "../inner", "p.alloy") }
        declare "program" {
            argument "address" { }
            argument "to" { }
            inner.program "x" {
                address = argument.address.value
                to = argument.to.value
            }
        }"#;
    let module = PROGRAM.replace("metrics_path", "unheard_of = 1\nmetrics_path");
    let files = [("conf/lib/a.alloy", ""), ("conf/lib/b.alloy", outer), ("conf/inner/p.alloy", &module)];
    for (import, place) in [
        ("import.file \"lib\" { filename = \"inner/p.alloy\" }", "conf/inner/p.alloy:11"),
        ("import.file \"lib\" { filename = \"conf/lib\" }", "conf/inner/p.alloy:11"),
        ("import.file \"lib\" { filename = \"/etc/alloy/inner/p.alloy\" }", "conf/inner/p.alloy:11"),
        (&format!("\nimport.string \"lib\" {{ content = `{module}` }}"), "conf/main.alloy:12"),
        (
            "local.file \"f\" { filename = \"inner/p.alloy\" }\n\
             import.string \"lib\" { content = local.file.f.content }",
            "conf/inner/p.alloy:11",
        ),
    ] {
        let done = with_files(&format!("{import}\n{}", used("lib.program")), &files).expect(import);
        assert_in(&done.yaml, &["cart:80", "http://m/push"]);
        assert!(matches!(&done.losses[..], [only] if only.starts_with(place)), "{import}: {:?}", done.losses);
        assert_eq!(done.report.contains("check that this is what Alloy had"), import.contains("/etc/"));
    }
}

#[test]
fn an_import_that_is_not_read_is_lost_with_its_uses() {
    for (import, why) in [
        ("import.git \"lib\" { repository = \"https://u:hunter2@git/x\" }", "not fetched from the network"),
        ("import.http \"lib\" { url = \"http://h/?token=hunter2\" }", "not fetched from the network"),
        ("import.file \"lib\" { filename = \"gone.alloy\" }", "`gone.alloy` was not found"),
        ("import.file \"lib\" { filename = sys.env(\"M\") }", "known only when Alloy runs"),
    ] {
        let done = with_files(&format!("{import}\n{}", used("lib.program")), &[]).expect(import);
        assert_in(&done.losses.join("\n"), &[why, "`import.file`", "lib.program.cart: its module was not read"]);
        assert!(!done.report.contains("hunter2"));
    }
}

#[test]
fn a_loop_is_repeated_for_known_items_and_lost_for_discovered_ones() {
    let text = |collection: &str| {
        format!(
            "foreach \"all\" {{\ncollection = {collection}\nvar = \"one\"\nid = \"name\"\ntemplate {{\n\
             prometheus.scrape \"s\" {{\ntargets = [{{ __address__ = one.name + \":\" + one[\"port\"] }}]\n\
             forward_to = [prometheus.remote_write.m.receiver]\n}}\n}}\n}}\n{MIMIR}"
        )
    };
    let jobs =
        ["a_x-s: targets: [ a.x:1 ]", "job: foreach.all/foreach_a_x_1/prometheus.scrape.s", "b-s: targets: [ b:2 ]"];
    check(&text(r#"[{ name = "a.x", port = "1" }, { name = "b", port = "2" }]"#), &jobs, &[]);
    let secret = text(r#"[{ name = "u:hunter2@a", port = "1" }]"#).replace("one.name", "\"a\"");
    check(&secret, &["targets: [ a:1 ]", "foreach.all/foreach_1_1/"], &[]);
    for found in ["discovery.dns.d.targets", "array.concat([], discovery.dns.d.targets)"] {
        check(&text(found), &[], &["its collection is known only when Alloy runs"]);
    }
}

#[test]
fn mistakes_and_endless_expansions_are_errors() {
    let doubling = |body: &str| {
        let level = |n: usize| {
            format!("declare \"m{n}\" {{\nargument \"v\" {{ }}\n{}\n}}\n", body.replace('N', &format!("m{}", n + 1)))
        };
        let last = "declare \"m15\" {\nargument \"v\" { }\na.b \"c\" { v = argument.v.value }\n}\n";
        (0..15).map(level).collect::<String>() + last + "m0 \"a\" { v = \"text\" }\n"
    };
    let echo = "declare \"e\" {\nargument \"v\" { }\nexport \"v\" { value = argument.v.value }\n}\n";
    let import = "import.file \"own\" { filename = \"own.alloy\" }\n";
    let own = format!("{import}declare \"m\" {{\nown.m \"x\" {{ }}\n}}");
    for (text, error) in [
        (format!("{PROGRAM}program \"a\" {{ address = \"a\" }}"), "needs the argument `to`"),
        (format!("{PROGRAM}program \"a\" {{ adress = \"a\" }}"), "has no argument `adress`"),
        (format!("{echo}e \"a\" {{ v = 1 }}\na.b \"c\" {{ v = e.a.w }}"), "has no export `w`"),
        (format!("{echo}e \"a\" {{ v = e.a.v }}\na.b \"c\" {{ v = e.a.v }}"), "refers to itself"),
        ("declare \"a\" {\na \"x\" { }\n}\na \"x\" { }".to_owned(), "uses or imports itself"),
        (format!("{import}own.m \"x\" {{ }}"), "uses or imports itself"),
        ("import.string \"s\" { content = `logging { }` }".to_owned(), "`logging` is outside of a module"),
        (doubling("N \"a\" { v = 1 }\nN \"b\" { v = 1 }"), "more than 1000 components"),
        (doubling(&format!("N \"a\" {{ v = [{}] }}", "argument.v.value,".repeat(9))), "more than 64 MiB"),
    ] {
        assert_in(&with_files(&text, &[("conf/own.alloy", &own)]).expect_err(&text), &[error]);
    }
}

#[test]
fn expressions_are_evaluated_where_the_file_has_all_that_they_need() {
    let labelled = |expression: &str| {
        format!("{PROGRAM}program \"a\" {{\naddress = \"a:1\"\nteam = {expression}\n{TO}\n}}\n{MIMIR}")
    };
    for (expression, value) in [
        ("1 + 2 * 3 ^ 2 - -1", "20"),
        ("(1 + 2) * 3 % 4 == 1 && !false && null != 1", "true"),
        ("{ k = { \"x-y\" = [6, 7] } }.k[\"x-y\"][1]", "7"),
        ("\"x\" + sys.env(\"A\") + constants.hostname", "x${A}${HOSTNAME}"),
        ("coalesce(\"\", null, 0, false, [], env(\"A\"), \"b\")", "${A:-b}"),
        ("format(\"%s-%d%%\", to_upper(\"x\"), 5)", "X-5%"),
        ("string.join(string.split(string.replace(\"a.b c\", \".\", \" \"), \" \"), \"-\")", "a-b-c"),
        ("string.trim(string.trim_prefix(string.trim_suffix(\"a_b_c\", \"c\"), \"a\"), \"_\")", "b"),
        ("file.path_join(\"/a/b\", \"\", \"../c\")", "/a/c"),
        ("encoding.from_base64(\"YWJj\") + encoding.to_base64(\"abc\")", "abcYWJj"),
        ("encoding.url_encode(encoding.url_decode(\"a+b/%26\"))", "a+b%2F%26"),
        ("encoding.from_yaml(\"a: [x, no]\").a[1]", "no"),
        ("json_path(encoding.to_json({ a = [{ b = 1 }, { b = 2 }] }), \"$.a[*].b\")[1]", "2"),
        ("array.combine_maps([{ k = 1, v = 2 }], [{ k = 2, v = 3 }, { k = 1, v = 4 }], [\"k\"])[0].v", "4"),
        ("array.group_by([{ k = \"a\" }, {}, { k = \"a\", v = 5 }], \"k\", true)[0].items[1].v", "5"),
    ] {
        check(&labelled(expression), &[&format!("team: {value}  send:")], &[]);
    }
    for (expression, why) in [
        ("json_path(local.file.x.content, \"$.a\")[0]", "the function `json_path`"),
        ("\"a\" + new_one(1)", "the function `new_one`"),
        ("sys.env(\"A B\")", "the function `sys.env`"),
        ("coalesce(sys.env(\"A\"), sys.env(\"B\"))", "the function `coalesce`"),
        ("array.concat(discovery.dns.d.targets, [1])[1]", "a field of a computed value"),
    ] {
        check(&labelled(expression), &[], &[why]);
    }
}

#[test]
fn a_key_of_a_secret_that_is_no_password_becomes_a_variable() {
    let tenant = "headers = { \"X-Scope-OrgID\" = convert.nonsensitive(remote.kubernetes.secret.m.data[\"id\"]) }";
    let text = (PROGRAM.to_owned() + &used("program")).replace("{ url", &format!("{{\n{tenant}\nurl"));
    let text = text.replace("metrics_path", "convert_classic_histograms_to_nhcb = false\nmetrics_path");
    check(&(text + "remote.kubernetes.secret \"m\" { name = \"m\" }\n"), &["tenant: ${M_ID}"], &[]);
}
