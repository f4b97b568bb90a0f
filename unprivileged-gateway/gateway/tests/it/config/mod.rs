//! Tests of the configuration: layers, variables, merging, secrets, and the generated documentation.
//!
//! `docs/config.schema.json` and the tables of `docs/configuration*.md` are generated from the types. After a change,
//! run with `BULKHEAD_REGENERATE=1` and review the diff.

mod messages;
mod punctuation;
mod reference;

use config::{Config, FakeEnvironment, Layer, Loaded, Override, OverrideValue, Request, load};
use gateway::cli;
use gateway::commands::configuration;
use serde_json::Value as Json;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

type Test = Result<(), Box<dyn Error>>;

/// The value of every secret below. No output may contain it.
const MARKER: &str = "hunter2";

fn environment() -> FakeEnvironment {
    let variable = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    FakeEnvironment {
        variables: [("HOME", "/home/someone"), ("SIZE", "2GiB"), ("TOKEN", MARKER), ("EMPTY", "")].map(variable).into(),
        host_name: Some("n1".to_owned()),
        ..FakeEnvironment::default()
    }
}

fn given(layer: Layer, name: &str, value: OverrideValue) -> Override {
    Override { layer, name: name.to_owned(), value }
}

fn set(text: &str) -> Override {
    given(Layer::Flag, "--set", OverrideValue::Set(text.to_owned()))
}

/// Loads files with these contents, in this order.
fn load_texts(texts: &[&str], overrides: Vec<Override>) -> Result<Loaded, Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let mut files = Vec::new();
    for (at, text) in texts.iter().enumerate() {
        files.push(dir.path().join(format!("{at}.yaml")));
        std::fs::write(&files[at], text)?;
    }
    Ok(load(&Request { files, overrides, ..Request::default() }, &environment())?)
}

const SMALL: &str = "receive: { otlp: {} }\nsend: { otlp: { tempo: { endpoint: 'http://127.0.0.1:4317' } } }\n";

#[test]
fn without_a_file_everything_stays_on_this_machine() -> Test {
    let loaded = load(&Request::default(), &environment())?;
    assert!(loaded.built_in() && loaded.findings.is_empty());
    let Config {
        fleet: _,
        usage: _,
        node,
        storage,
        memory,
        http,
        probe,
        kubernetes,
        receive,
        logs,
        scrape,
        profiles,
        process,
        span_metrics,
        service_graph,
        send,
        cluster,
        local_view,
    } = loaded.config;
    assert_eq!((node.name.as_str(), process), ("n1", Vec::new()));
    assert_eq!((span_metrics, service_graph), (None, None));
    assert_eq!(storage.path, Path::new("/home/someone/.local/state/bulkhead"));
    assert_eq!((storage.max, storage.commit_window), (8 << 30, Duration::from_millis(32)));
    assert_eq!(memory.budget, 64 << 20);
    assert_eq!(http.listen.to_string(), "127.0.0.1:12345");
    let otlp = receive.otlp.ok_or("`receive.otlp` is missing")?;
    let listeners = [otlp.grpc, otlp.http].map(|listener| listener.map(|listener| listener.to_string()));
    assert_eq!(listeners, [Some("127.0.0.1:4317".to_owned()), Some("127.0.0.1:4318".to_owned())]);
    assert!(send.loki.is_empty() && send.otlp.is_empty() && send.pyroscope.is_empty());
    let intervals =
        scrape.map(|scrape| [scrape.own.as_ref().map(|own| own.interval), scrape.host.map(|host| host.interval)]);
    let every = intervals.map(|all| all.map(|interval| interval.map(|interval| interval.as_secs())));
    assert_eq!(every, Some([Some(15), Some(15)]));
    assert_eq!((probe, logs, profiles), (None, None, None), "this machine has no probe and no journal");
    assert_eq!((kubernetes, cluster), (None, None), "an API or a cluster that is not configured is not contacted");
    assert_eq!(local_view.map(|view| (view.max, view.window)), Some((64 << 20, Duration::from_secs(900))));
    Ok(())
}

#[test]
fn without_a_file_the_probe_and_the_journal_are_used_if_they_exist() -> Test {
    let mut environment = environment();
    environment.paths.insert("/usr/bin/journalctl".into());
    let of = |environment: &FakeEnvironment| -> Result<Config, Box<dyn Error>> {
        let loaded = load(&Request::default(), environment)?;
        assert!(loaded.findings.is_empty(), "{}", loaded.findings);
        Ok(loaded.config)
    };
    let journal = of(&environment)?;
    assert_eq!((journal.probe, journal.profiles), (None, None));
    assert_eq!(journal.logs.map(|logs| (logs.journal.is_some(), logs.pods.is_some())), Some((true, false)));
    environment.paths.insert(config::PROBE_SOCKET.into());
    let there = of(&environment)?;
    assert_eq!(there.probe.map(|probe| probe.socket), Some(config::PROBE_SOCKET.into()));
    let logs = there.logs.ok_or("`logs` is missing")?;
    assert!(logs.files.contains_key("system"), "the files that `make run` reads should cause no warning");
    let labels = logs.pods.map(|pods| pods.labels.join(" "));
    assert_eq!(labels.as_deref(), Some("namespace pod container app job stream container_runtime"));
    assert!(logs.journal.is_some_and(|journal| journal.units.is_empty() && journal.directory.is_none()));
    let cpu = there.profiles.and_then(|profiles| profiles.cpu).ok_or("`profiles.cpu` is missing")?;
    assert_eq!(cpu.window, Duration::from_secs(15));
    environment.paths.clear();
    environment.variables.insert("BULKHEAD_PROBE_SOCKET".into(), "/run/elsewhere.sock".into());
    let named = of(&environment)?;
    assert_eq!(named.probe.map(|probe| probe.socket), Some("/run/elsewhere.sock".into()));
    assert!(named.logs.is_some_and(|logs| logs.pods.is_some() && logs.journal.is_none()));
    Ok(())
}

#[test]
fn with_a_file_the_probe_is_expected_only_if_it_is_configured() -> Test {
    let mut environment = environment();
    environment.paths.insert(config::PROBE_SOCKET.into());
    environment.variables.insert("BULKHEAD_PROBE_SOCKET".into(), "/run/elsewhere.sock".into());
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("a.yaml");
    let socket = |text: &str| -> Result<Option<PathBuf>, Box<dyn Error>> {
        std::fs::write(&file, format!("{SMALL}{text}"))?;
        let request = Request { files: vec![file.clone()], ..Request::default() };
        Ok(load(&request, &environment)?.config.probe.map(|probe| probe.socket))
    };
    assert_eq!(socket("")?, None);
    assert_eq!(socket("probe: {}")?, Some("/run/elsewhere.sock".into()));
    assert_eq!(socket("probe: { socket: /run/mine.sock }")?, Some("/run/mine.sock".into()));
    Ok(())
}

#[test]
fn a_collected_signal_without_a_destination_is_reported() -> Test {
    let reported = |text: &str| load_texts(&[text], Vec::new()).map(|loaded| loaded.findings.render());
    let alone = reported("scrape: { self: {}, host: {} }\nlogs: { journal: {} }\n")?;
    for path in ["`scrape.self` produces series", "`scrape.host` produces series", "`logs.journal` produces logs"] {
        assert!(alone.contains(path), "{path} is missing from:\n{alone}");
    }
    assert_eq!(reported("scrape: { self: {}, host: {} }\nlogs: { journal: {} }\nlocal_view: {}\n")?, "");
    let probeless = reported("profiles: { cpu: {} }\nlogs: { pods: {}, files: { a: {} } }\nlocal_view: {}\n")?;
    for path in ["`profiles.cpu` requires the probe", "`logs.pods` requires", "`logs.files` requires"] {
        assert!(probeless.contains(path), "{path} is missing from:\n{probeless}");
    }
    let sent = "probe: {}\nprofiles: { cpu: {} }\nsend: { pyroscope: { p: { url: 'http://127.0.0.1:4040' } } }\n";
    assert_eq!(reported(sent)?, "");
    Ok(())
}

#[test]
fn with_a_file_the_local_view_is_off_unless_it_is_configured() -> Test {
    assert_eq!(load_texts(&[SMALL], Vec::new())?.config.local_view, None);
    assert!(load_texts(&[SMALL, "local_view: {}"], Vec::new())?.config.local_view.is_some());
    Ok(())
}

#[test]
fn storage_path_defaults_to_state_directory_then_xdg_then_home() -> Test {
    let mut environment = environment();
    let path =
        |environment: &FakeEnvironment| load(&Request::default(), environment).map(|loaded| loaded.config.storage.path);
    environment.variables.insert("XDG_STATE_HOME".into(), "/xdg".into());
    assert_eq!(path(&environment)?, Path::new("/xdg/bulkhead"));
    environment.variables.insert("STATE_DIRECTORY".into(), "/var/lib/bulkhead:/var/lib/other".into());
    assert_eq!(path(&environment)?, Path::new("/var/lib/bulkhead"));
    environment.variables.clear();
    let refused = path(&environment).err().ok_or("loading should fail without a storage directory")?;
    assert!(refused.to_string().contains("--storage"), "{refused}");
    Ok(())
}

#[test]
fn the_name_and_the_budget_come_from_the_machine_by_default() -> Test {
    let mut environment = environment();
    environment.variables.insert("K8S_NODE_NAME".into(), "worker-3".into());
    environment.memory_limit = Some(128 << 20);
    let loaded = load(&Request::default(), &environment)?;
    assert_eq!(loaded.config.node.name, "worker-3");
    assert_eq!(loaded.config.memory.budget, 32 << 20);
    assert!(loaded.findings.is_empty(), "{}", loaded.findings);
    environment.memory_limit = Some(64 << 20);
    let loaded = load(&Request::default(), &environment)?;
    assert_eq!(
        loaded.config.receive.otlp.map(|otlp| otlp.max_request),
        Some(8 << 20),
        "the limit should be half of a small budget"
    );
    assert_eq!(loaded.findings.warnings(), 1, "{}", loaded.findings);
    environment.memory_limit = Some(1 << 40);
    assert_eq!(load(&Request::default(), &environment)?.config.memory.budget, 64 << 20);
    Ok(())
}

#[test]
fn a_later_layer_wins_and_every_value_has_its_origin() -> Test {
    let overrides = vec![
        given(Layer::Env, "BULKHEAD_HTTP", OverrideValue::At("http.listen", "127.0.0.1:2".into())),
        given(Layer::Env, "BULKHEAD_STORAGE", OverrideValue::At("storage.path", "/env".into())),
        given(Layer::Flag, "--http", OverrideValue::At("http.listen", "127.0.0.1:3".into())),
        set("send.otlp.tempo.timeout=3s"),
        set("storage.retain.logs=2h"),
    ];
    let file = format!(
        "{SMALL}http: {{ listen: '127.0.0.1:1' }}\nstorage:\n  path: /file\n  max: 1GiB\n  retain: {{ logs: 1h }}\n"
    );
    let loaded = load_texts(&[&file], overrides)?;
    assert_eq!(loaded.config.http.listen.to_string(), "127.0.0.1:3");
    assert_eq!(loaded.config.storage.path, Path::new("/env"));
    assert_eq!(loaded.config.send.otlp["tempo"].common.timeout, Duration::from_secs(3));
    let rows = loaded.explain();
    let row = |path: &str| {
        rows.iter().find(|row| row.path == path).map(|row| (row.value.as_str(), row.layer, row.place.as_str()))
    };
    assert_eq!(row("http.listen"), Some(("127.0.0.1:3", "flag", "--http")));
    assert_eq!(row("storage.path"), Some(("/env", "env", "BULKHEAD_STORAGE")));
    assert_eq!(row("send.otlp.tempo.timeout"), Some(("3s", "flag", "--set")));
    assert_eq!(row("storage.retain.logs"), Some(("2h", "flag", "--set")));
    assert_eq!(row("storage.commit_window"), Some(("32ms", "default", "")));
    assert_eq!(row("node.name"), Some(("n1", "default", "host name")));
    assert_eq!(row("receive.otlp").map(|(value, layer, _)| (value, layer)), Some(("{}", "file")));
    let (value, layer, place) = row("storage.max").ok_or("`storage.max` has no row")?;
    assert_eq!((value, layer, place.ends_with("0.yaml:6")), ("1GiB", "file", true), "{place}");
    Ok(())
}

#[test]
fn files_merge_by_key_and_their_lists_replace() -> Test {
    let first = "receive: { otlp: {} }\nhttp: { hosts: [a, b] }\n\
        send:\n  otlp:\n    x: { endpoint: 'http://x:1', signals: [logs, traces], timeout: 3s }\n";
    let second =
        "http: { hosts: [c] }\nsend:\n  otlp:\n    x: { signals: [traces] }\n    y: { endpoint: 'http://y:1' }\n";
    let config = load_texts(&[first, second], Vec::new())?.config;
    assert_eq!(config.http.hosts, ["c"]);
    assert_eq!(config.send.otlp.keys().collect::<Vec<_>>(), ["x", "y"]);
    let x = &config.send.otlp["x"];
    assert_eq!((x.endpoint.as_str(), x.signals.len(), x.common.timeout.as_secs()), ("http://x:1", 1, 3));
    Ok(())
}

#[test]
fn a_stage_that_a_later_file_replaces_is_reported() -> Test {
    let stage = |name: &str| format!("process: [ {{ name: {name}, signal: logs, redact: {{ line: x }} }} ]");
    let warnings = |later: &str| -> Result<String, Box<dyn Error>> {
        let files = ["receive: { otlp: {} }\nlocal_view: {}", &stage("cards"), &stage(later)];
        Ok(load_texts(&files, Vec::new())?.findings.render())
    };
    assert!(warnings("other")?.contains("so `cards` does not run"));
    assert!(!warnings("cards")?.contains("does not run"));
    Ok(())
}

#[test]
fn the_yaml_files_of_a_directory_are_read_in_name_order() -> Test {
    let dir = tempfile::tempdir()?;
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text);
    write("20-late.yaml", "storage: { max: 2GiB }")?;
    write("10-early.yaml", &format!("{SMALL}storage: {{ max: 1GiB }}"))?;
    write("notes.txt", "not: [yaml")?;
    write(".hidden.yaml", "not: [yaml")?;
    write("30-other.yml", "not: [yaml")?;
    let request = Request { files: vec![dir.path().to_owned()], ..Request::default() };
    let loaded = load(&request, &environment())?;
    assert_eq!(loaded.config.storage.max, 2 << 30);
    assert_eq!(loaded.files.len(), 2);
    assert!(loaded.findings.render().contains("30-other.yml is ignored"), "{}", loaded.findings);
    let empty = tempfile::tempdir()?;
    let request =
        Request { files: vec![empty.path().to_owned(), PathBuf::from("/no/such.yaml")], ..Request::default() };
    let findings = load(&request, &environment()).err().ok_or("an empty directory was accepted")?;
    assert_eq!(findings.errors(), 2, "{findings}");
    Ok(())
}

#[test]
fn variables_are_expanded_only_in_plain_scalars() -> Test {
    let text = "receive: { otlp: {} }\nlocal_view: {}\nstorage:\n  max: ${SIZE}\n  path: ${NONE:-/d}/${EMPTY:-e}\n\
        node:\n  name: \"${SIZE}\"\n";
    let loaded = load_texts(&[text], Vec::new())?;
    assert_eq!(loaded.config.storage.max, 2 << 30);
    assert_eq!(loaded.config.storage.path, Path::new("/d/e"));
    assert_eq!(loaded.config.node.name, "${SIZE}");
    assert!(loaded.findings.render().contains("inside quotes"), "{}", loaded.findings);
    Ok(())
}

#[test]
fn a_variable_cannot_add_structure() -> Test {
    let mut environment = environment();
    environment.variables.insert("EVIL".into(), "x\nhttp: { listen: 0.0.0.0:1, auth: none }".into());
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("a.yaml");
    std::fs::write(&file, "receive: { otlp: {} }\nlocal_view: {}\nnode:\n  name: ${EVIL}\n")?;
    let loaded = load(&Request { files: vec![file], ..Request::default() }, &environment)?;
    assert_eq!(loaded.config.http.listen.to_string(), "127.0.0.1:12345");
    Ok(())
}

#[test]
fn one_named_otlp_listener_leaves_the_other_closed() -> Test {
    let listeners = |text: &str, overrides| -> Result<(bool, bool), Box<dyn Error>> {
        let otlp =
            load_texts(&[text, "local_view: {}"], overrides)?.config.receive.otlp.ok_or("`receive.otlp` is missing")?;
        Ok((otlp.grpc.is_some(), otlp.http.is_some()))
    };
    assert_eq!(listeners("receive: { otlp: {} }", Vec::new())?, (true, true));
    assert_eq!(listeners("receive: { otlp: { http: 127.0.0.1:0 } }", Vec::new())?, (false, true));
    assert_eq!(listeners("receive: { otlp: { grpc: 127.0.0.1:0, http: off } }", Vec::new())?, (true, false));
    let flag = given(Layer::Flag, "--otlp-grpc", OverrideValue::At("receive.otlp.grpc", "127.0.0.1:0".into()));
    assert_eq!(listeners("{}", vec![flag])?, (true, false));
    Ok(())
}

#[test]
fn an_invalid_set_flag_is_shown_as_it_was_typed() -> Test {
    let mistakes =
        vec![set("storage.max=8"), set("storage"), set("send.loki.x={ url: 1"), set("htp.listen=127.0.0.1:1")];
    let request = Request { overrides: mistakes, ..Request::default() };
    let text = load(&request, &environment()).err().ok_or("invalid flags were accepted")?.to_string();
    for part in [
        "  --> --set:1:13\n1 | storage.max=8\n  |             ^\n",
        "--set expects PATH=VALUE",
        "not valid YAML",
        "unknown key `htp` at the top level",
        "did you mean `http`?",
    ] {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
    Ok(())
}

/// Returns a configuration with a secret in every key that accepts one.
fn with_secrets() -> String {
    format!(
        "http: {{ listen: 127.0.0.1:1, auth: {{ bearer: {MARKER}-a }} }}
receive: {{ otlp: {{ auth: {{ basic: {{ user: u, password: {MARKER}-b }} }} }} }}
send:
  loki:
    logs:
      url: http://loki/loki/api/v1/push
      bearer: {MARKER}-c
      headers: {{ X-Key: {MARKER}-d, Cookie: {MARKER}-e }}
    more:
      url: http://loki/loki/api/v1/push
      basic:
        user: u
        password: ${{TOKEN}}
  pyroscope:
    profiles: {{ url: http://p:4040, bearer: {MARKER}-g, headers: {{ X-Key: {MARKER}-h }} }}
"
    )
}

#[test]
fn an_empty_file_is_refused_alone_or_among_others_unless_it_says_so() -> Test {
    for empty in ["", " \n\n", "# The gateway.\n", "---\n", "\u{feff}", "\0\0\0"] {
        for (texts, name) in [(&[empty][..], "0.yaml"), (&[SMALL, empty], "1.yaml"), (&[empty, SMALL], "0.yaml")] {
            let shown = load_texts(texts, Vec::new()).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(shown.contains(name) && shown.contains("1 error;"), "{texts:?}: {shown}");
        }
    }

    let dir = tempfile::tempdir()?;
    let request = Request { files: vec![dir.path().to_owned()], ..Request::default() };
    std::fs::write(dir.path().join("a.yaml"), SMALL)?;
    std::fs::write(dir.path().join("b.yaml"), "")?;
    assert!(load(&request, &environment()).is_err_and(|error| error.to_string().contains("b.yaml is empty")));
    std::fs::write(dir.path().join("b.yaml"), "{}")?;
    assert!(load(&request, &environment())?.config.receive.otlp.is_some());
    load_texts(&["{}"], Vec::new())?;
    Ok(())
}

#[test]
fn no_secret_appears_in_anything_that_is_shown() -> Test {
    let loaded = load_texts(
        &[&with_secrets()],
        vec![set(&format!("send.otlp.x={{ endpoint: 'http://x:1', bearer: {MARKER}-f }}"))],
    )?;
    assert_eq!(loaded.config.send.loki["more"].common.credential.secrets()[0].source.read()?.expose(), MARKER);
    let shown = [
        format!("{:?}", loaded.config),
        loaded.yaml(),
        loaded.json().to_string(),
        loaded.explained_text(),
        serde_json::to_string(&loaded.explain())?,
        loaded.findings.to_string(),
        loaded.findings.json().to_string(),
    ];
    for text in &shown {
        assert!(!text.contains(MARKER), "{text}");
    }
    assert!(shown[1].contains("(secret)") && shown[5].contains("(secret)"));
    // Inline secrets get a warning, but the one from a variable does not.
    assert_eq!(loaded.findings.warnings(), 6, "{}", loaded.findings);
    Ok(())
}

#[test]
fn no_secret_of_a_url_or_parameter_appears_in_an_excerpt() {
    let job = |keys: &str| format!("scrape: {{ static: {{ a: {{ targets: [ a ], interval: soon, {keys} }} }} }}");
    for text in [
        job(&format!("params: {{ user: [ {MARKER} ] }}")),
        job(&format!("parms: {{ user: {MARKER} }}")),
        job(&format!("path: '/metrics?t={MARKER}'")),
        job(&format!("scheme: 'http://a/?t={MARKER}'")),
        job(&format!("oauth2: {{ token_url: 'http://a/?{MARKER}', endpoint_params: {{ p: {MARKER} }} }}")),
        job(&format!("relabel: [ {{ target_label: __param_t, replacement: {MARKER} }} ]")),
        format!("send: {{ loki: {{ a: {{ url: 'ftp://a/?t={MARKER}' }} }} }}"),
        format!("url: http://u:{MARKER}@a/"),
        format!("nothing: {{}} # was http://a/?t={MARKER}"),
    ] {
        let shown = load_texts(&[&text], Vec::new()).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(shown.contains("(secret)") && !shown.contains(MARKER), "input:\n{text}\noutput:\n{shown}");
    }
}

#[test]
fn a_misplaced_duration_size_or_keyword_is_not_masked() {
    for (text, line) in [
        ("storage: { retain: 1h }", "storage: { retain: 1h }"),
        ("process: [{ name: a, signal: [logs, spans], drop: true }]", "signal: [logs, spans]"),
        ("send: { loki: { a: { url: 'http://a', line: [body, json] } } }", "[body, json]"),
        ("local_view: { retain: 8GiB }", "local_view: { retain: 8GiB }"),
        ("http: { auth: { bearer: 1h }, x: y }", "http: { auth: { bearer: (secret) }, x: (secret) }"),
    ] {
        let shown = load_texts(&[text], Vec::new()).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(shown.contains(line), "{shown}");
    }
}

#[test]
fn a_mistyped_signal_is_not_also_reported_as_a_repeated_one() {
    let errors_of = |signals: &str| {
        let text = format!("process: [{{ name: a, signal: [{signals}], drop: true }}]");
        load_texts(&[&text], Vec::new()).err().map(|error| error.to_string()).unwrap_or_default()
    };
    let mistyped = errors_of("logs, tracez");
    assert!(mistyped.contains("did you mean `traces`?") && !mistyped.contains("twice"), "{mistyped}");
    assert!(errors_of("logs, logs").contains("names a signal twice"));
}

#[test]
#[ignore = "slow"]
fn no_secret_appears_whatever_key_is_mistyped() -> Test {
    let good = with_secrets();
    let whole = good.replace("${TOKEN}", MARKER);
    let mut tried = 0;
    for (at, character) in whole.char_indices() {
        // Each character is removed, doubled and replaced in turn.
        for replacement in [
            "".to_owned(),
            format!("{character}{character}"),
            "'".to_owned(),
            "{".to_owned(),
            "\n".to_owned(),
            ":".to_owned(),
        ] {
            let broken = format!("{}{replacement}{}", &whole[..at], &whole[at + character.len_utf8()..]);
            // A marker that was itself broken cannot be searched for.
            if broken.matches(MARKER).count() < whole.matches(MARKER).count() {
                continue;
            }
            tried += 1;
            let shown = match load_texts(&[&broken], Vec::new()) {
                Ok(loaded) => format!("{}{}{:?}", loaded.findings, loaded.yaml(), loaded.config),
                Err(error) => error.to_string(),
            };
            assert!(!shown.contains(MARKER), "input:\n{broken}\noutput:\n{shown}");
        }
    }
    assert!(tried > 1000, "{tried}");
    Ok(())
}

#[test]
fn a_config_compares_equal_section_by_section() -> Test {
    let a = load_texts(&[&with_secrets()], Vec::new())?.config;
    let b = load_texts(&[&with_secrets()], Vec::new())?.config;
    assert_eq!(a, b);
    let changed = load_texts(&[&with_secrets().replace("-c", "-changed")], Vec::new())?.config;
    assert_eq!((&a.http, &a.receive, &a.storage), (&changed.http, &changed.receive, &changed.storage));
    assert_eq!(a.send.loki["more"], changed.send.loki["more"]);
    assert_ne!(a.send.loki["logs"], changed.send.loki["logs"], "a changed secret should change the configuration");
    Ok(())
}

#[test]
fn a_printed_configuration_loads_again_to_the_same_values() -> Test {
    let text = "receive: { otlp: { grpc: 127.0.0.1:1, max_request: 3MiB, auth: none } }
http: { auth: { bearer_file: /run/t }, hosts: [ 'a', 'yes', '012' ] }
local_view: { window: 90s }
storage: { retain: { logs: 1h30m, metrics: 2h, profiles: 3h } }
probe: { socket: /run/p.sock }
logs: { pods: { labels: [ pod, container_runtime ] }, files: { a: { labels: { job: 'b: c' } } }, journal: { units: [ \
        'a@*.service' ], directory: /j } }
scrape: { self: { interval: 1s }, host: {} }
profiles: { cpu: { window: 90s } }
send:
  pyroscope: { p: { url: 'http://p:4040', tenant: t, external_labels: { c: d }, limits: { profile: 1MB, label_names: \
        9 } } }
  otlp: { x: { endpoint: 'x:1', tls: { ca_file: /ca }, was: w, intake: false, from: oldest, on_remove: discard, \
        protocol: http } }
  loki: { l: { url: 'http://l/loki/api/v1/push', tls: off, external_labels: { a: 'b: #c', n: '~' }, line: alloy_json, \
        limits: { line: 1MB } } }
";
    let once = load_texts(&[text], Vec::new())?;
    let twice = load_texts(&[&once.yaml()], Vec::new())?;
    assert_eq!(once.config, twice.config, "{}", once.yaml());
    // Another YAML parser must read the same values.
    let other: Json = serde_saphyr::from_str(&once.yaml())?;
    assert_eq!(other, once.json());
    Ok(())
}

#[test]
fn another_yaml_parser_reads_the_same_configuration() -> Test {
    let texts = [SMALL.to_owned(), with_secrets().replace("${TOKEN}", "x"), reference::examples()?.join("\n---\n")];
    for text in texts
        .iter()
        .flat_map(|text| text.split("\n---\n"))
        .filter(|text| !text.contains("${") && !text.contains(": off"))
    {
        let ours = load_texts(&[text], Vec::new())?.config;
        let theirs: Config = serde_saphyr::from_str(text)?;
        assert_eq!(ours.send, theirs.send, "{text}");
        assert_eq!(ours.http, theirs.http, "{text}");
        assert_eq!(ours.local_view, theirs.local_view, "{text}");
    }
    Ok(())
}

#[test]
fn check_reports_by_its_exit_code_and_prints_no_secret() -> Test {
    let dir = tempfile::tempdir()?;
    let write = |name: &str, text: &str| -> Result<Request, Box<dyn Error>> {
        let file = dir.path().join(name);
        std::fs::write(&file, text)?;
        Ok(Request { files: vec![file], ..Request::default() })
    };
    let mut out = Vec::new();
    let mut err = Vec::new();
    let storage = format!("storage: {{ path: '{}' }}\n", dir.path().join("wal").display());
    let good = write("good.yaml", &format!("{storage}receive: {{ otlp: {{}} }}\nlocal_view: {{}}\n"))?;
    assert_eq!(configuration::check(&good, false, cli::Format::Text, &mut out, &mut err)?, cli::Exit::Success);
    assert!(String::from_utf8(out.clone())?.ends_with("good.yaml: valid\n") && err.is_empty());
    let bad = write("bad.yaml", &with_secrets().replace("listen", "listn"))?;
    assert_eq!(configuration::check(&bad, true, cli::Format::Text, &mut out, &mut err)?, cli::Exit::Config);
    assert_eq!(configuration::check(&bad, true, cli::Format::Json, &mut out, &mut err)?, cli::Exit::Config);
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let alone = write(
        "alone.yaml",
        &format!(
            "{storage}receive: {{ otlp: {{}} }}\nsend: {{ otlp: {{ x: {{ endpoint: 'http://127.0.0.1:{port}' }} }} }}\n"
        ),
    )?;
    assert_eq!(configuration::check(&alone, true, cli::Format::Text, &mut out, &mut err)?, cli::Exit::Success);
    assert_eq!(configuration::check(&alone, false, cli::Format::Text, &mut out, &mut err)?, cli::Exit::Unavailable);
    let file = write(
        "below-a-file.yaml",
        &format!(
            "storage: {{ path: '{}/x' }}\nreceive: {{ otlp: {{}} }}\nlocal_view: {{}}\n",
            dir.path().join("good.yaml").display()
        ),
    )?;
    assert_eq!(configuration::check(&file, false, cli::Format::Text, &mut out, &mut err)?, cli::Exit::Storage);
    let keyless = write(
        "keyless.yaml",
        &format!(
            "{storage}http: {{ auth: {{ bearer_file: /no/such }} }}\nreceive: {{ otlp: {{}} }}\nlocal_view: {{}}\n"
        ),
    )?;
    assert_eq!(configuration::check(&keyless, false, cli::Format::Text, &mut out, &mut err)?, cli::Exit::Config);
    for text in [String::from_utf8(out)?, String::from_utf8(err)?] {
        assert!(!text.contains(MARKER), "{text}");
    }
    Ok(())
}

#[test]
fn cluster_members_are_named_after_their_host_unless_they_have_a_probe() -> Test {
    let mut environment = environment();
    environment.variables.insert("K8S_NODE_NAME".to_owned(), "k1".to_owned());
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("gateway.yaml");
    for (more, name) in [
        ("", "k1"),
        ("cluster: { listen: '127.0.0.1:7946' }\n", "n1"),
        ("cluster: { listen: '127.0.0.1:7946' }\nprobe: {}\n", "k1"),
    ] {
        std::fs::write(&file, format!("{SMALL}{more}"))?;
        let loaded = load(&Request { files: vec![file.clone()], ..Request::default() }, &environment)?;
        assert_eq!(loaded.config.node.name, name, "{more}");
    }
    Ok(())
}

#[test]
fn unencrypted_credentials_are_a_warning_unless_they_are_allowed() -> Test {
    let warnings = |http: bool, otlp: bool| -> Result<usize, Box<dyn Error>> {
        let text = format!(
            "http: {{ listen: '0.0.0.0:12345', auth: {{ bearer_file: /token }}, allow_cleartext: {http} }}\n\
             receive: {{ otlp: {{ grpc: '0.0.0.0:4317', auth: {{ bearer_file: /token }}, allow_cleartext: {otlp} }} \
             }}\n\
             local_view: {{}}\n"
        );
        Ok(load_texts(&[&text], Vec::new())?.findings.to_string().matches("unencrypted").count())
    };
    assert_eq!([warnings(false, false)?, warnings(true, false)?, warnings(true, true)?], [2, 1, 0]);
    Ok(())
}

#[test]
fn pods_cannot_be_joined_without_the_api() -> Test {
    let cluster = "cluster: { listen: '127.0.0.1:7946', join: [ 'kubernetes+telemetry/app=gateway' ] }\n";
    load_texts(&[SMALL, cluster], Vec::new())?;
    let refused = load_texts(&[SMALL, cluster, "kubernetes: { api: 'off' }\n"], Vec::new()).err();
    assert!(refused.is_some_and(|why| why.to_string().contains("`cluster.join.0` selects pods")));
    Ok(())
}
