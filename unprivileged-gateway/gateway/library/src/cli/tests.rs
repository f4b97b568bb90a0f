//! Tests of command-line parsing.

use super::config_flags::suggest_variable;
use super::*;
use config::Layer;

fn parsed(line: &str) -> Result<Invocation, clap::Error> {
    let words = line.split_whitespace().map(OsString::from);
    parse(std::iter::once(OsString::from("gateway")).chain(words))
}

#[test]
fn the_definition_is_valid_and_every_flag_has_an_environment_variable() {
    let mut command = Cli::command();
    command.build();
    command.clone().debug_assert();
    fn visit(command: &clap::Command) {
        for arg in command.get_arguments().filter(|arg| !arg.is_positional()) {
            let Some(long) = arg.get_long().filter(|long| !matches!(*long, "help" | "version")) else { continue };
            let variable = format!("BULKHEAD_{}", long.to_ascii_uppercase().replace('-', "_"));
            assert_eq!(arg.get_env().and_then(|name| name.to_str()), Some(variable.as_str()));
        }
        for subcommand in command.get_subcommands() {
            visit(subcommand);
        }
    }
    visit(&command);
}

#[test]
fn the_commands_of_other_collectors_lead_to_ours() {
    for (line, tip) in [("validate a.yaml", "use 'gateway check'"), ("status", "use 'gateway top'")] {
        assert!(parsed(line).is_err_and(|error| error.use_stderr() && error.to_string().contains(tip)), "{line}");
    }
}

#[test]
fn run_is_the_default_command() {
    for line in ["", "run", "--http 127.0.0.1:0", "-c a.yaml -c b --set a.b=c --log-format json", "run -c a.yaml"] {
        assert!(matches!(parsed(line), Ok(Invocation::Run { .. })), "{line}");
    }
}

#[test]
fn valid_command_lines_parse_and_invalid_ones_fail() {
    let good = [
        "check -c a --offline --format json",
        "test -c a tests.yaml more.yaml --format json",
        "config schema",
        "config print --explain -c a",
        "demo",
        "demo --endpoint http://127.0.0.1:4318",
        "wal stats",
        "wal --storage d verify",
        "wal export -o x",
        "wal forget loki/logs",
        "wal set-aside loki/logs",
        "wal quarantine list",
        "wal quarantine show 7",
        "wal quarantine export",
        "wal replay loki/logs",
        "wal replay otlp/tempo --since 6h --until 30m --signal traces",
        "wal quarantine replay",
        "wal quarantine replay loki/logs --id 7",
        "wal quarantine purge loki/logs --id 7 --yes",
        "relabel rules.yaml",
        "relabel rules.yaml --labels {a=\"b\"} --format json",
        "targets --health down --search node --format json",
        "top -c a --interval 500ms --count 1",
        "cluster -c a peers",
        "leave -c a",
        "release --trace 0af7651916cd43dd8448eb211c80319c --dry-run --destination loki/main",
        "release --pod web-0 --namespace shop --around 2026-03-01T03:10Z --window 1m",
        "release --service cart --around now --scope node",
        "convert --from alloy a.alloy b.alloy --report r.md -o gateway.yaml",
        "convert a.alloy --targets a.json --targets b.json",
        "run gateway.yaml --cluster.enabled=true",
        "cluster --http 127.0.0.1:1 owner {a=\"b\"} --format json",
        "log-level -c a debug",
        "support -c a -o x.tar.gz",
        "man x",
        "completions bash",
    ];
    for line in &good {
        assert!(parsed(line).is_ok(), "{line}");
    }
    let bad = [
        "leave now",
        "release",
        "release --pod web-0",
        "release --namespace shop --around 5m",
        "release --pod web-0 --around all",
        "release --trace 0af7651916cd43dd8448eb211c80319c --window 1m",
        "test -c a",
        "top --interval 1",
        "top --interval 1ms",
        "top --count 0",
        "wal replay",
        "wal replay loki/logs --since yesterday",
        "wal quarantine replay loki",
        "relabel",
        "relabel x --labels {a}",
        "wal forget loki",
        "wal set-aside",
        "explain",
        "--nope",
        "cluster owner",
        "cluster owner {a}",
        "check --format yaml",
        "targets --health ill",
        "convert",
        "convert --from vector a",
        "log-level",
        "completions cmd",
    ];
    for line in bad {
        assert_eq!(parsed(line).err().map(|error| error.use_stderr()), Some(true), "{line}");
    }
    for line in ["--help", "--version", "wal --help"] {
        assert_eq!(parsed(line).err().map(|error| error.use_stderr()), Some(false), "{line}");
    }
}

#[test]
fn flags_become_overrides_under_their_own_names() {
    let Ok(Invocation::Run { request, .. }) = parsed("-c a.yaml --storage /d --set storage.max=16GiB") else {
        panic!("expected the run command")
    };
    assert_eq!(request.files, [PathBuf::from("a.yaml")]);
    let shown: Vec<_> = request.overrides.iter().map(|given| (given.layer, given.name.as_str())).collect();
    assert_eq!(shown, [(Layer::Flag, "--storage"), (Layer::Flag, "--set")]);
}

#[test]
fn a_subcommand_accepts_configuration_flags_before_and_after_it() {
    let commands = ["config print", "wal export", "wal quarantine show 7", "cluster owner {a=\"b\"}"];
    for command in commands {
        let (outer, inner) = command.split_once(' ').expect("two words");
        let lines = [format!("{outer} -c a --http 127.0.0.1:1 {inner}"), format!("{command} -c a --http 127.0.0.1:1")];
        for line in lines {
            let request = match parsed(&line) {
                Ok(Invocation::ConfigPrint { request, .. } | Invocation::Wal { request, .. }) => request,
                Ok(Invocation::Cluster { request, .. }) => request,
                other => panic!("{line}: {other:?}"),
            };
            let given: Vec<_> = request.overrides.iter().map(|given| (given.layer, given.name.as_str())).collect();
            assert_eq!((&request.files[..], &given[..]), (&["a".into()][..], &[(Layer::Flag, "--http")][..]), "{line}");
        }
    }
}

/// The parser reads the process environment, so the test runs itself in a child process with the variables set.
#[test]
fn flags_override_environment_variables() {
    const NAME: &str = "cli::tests::flags_override_environment_variables";
    if std::env::var_os("BULKHEAD_OTLP_GRPC").is_none() {
        let child = std::env::current_exe().map(|program| {
            let variables = [
                ("BULKHEAD_CONFIG", "env.yaml"),
                ("BULKHEAD_OTLP_GRPC", "127.0.0.1:1"),
                ("BULKHEAD_HTTP", "127.0.0.1:2"),
                ("BULKHEAD_SET", "storage.max=1GiB\nnode.name=x\n"),
                ("BULKHEAD_LOG_FORMAT", "json"),
            ];
            std::process::Command::new(program).args(["--exact", NAME, "--nocapture"]).envs(variables).output()
        });
        let output = child.and_then(|output| output).map(|output| (output.status.success(), output.stdout));
        assert!(output.as_ref().is_ok_and(|(success, _)| *success), "{output:?}");
        return;
    }
    let Ok(Invocation::Run { request, log_format, .. }) = parsed("--http 127.0.0.1:3") else {
        panic!("expected the run command")
    };
    assert_eq!((request.files, log_format), (vec![PathBuf::from("env.yaml")], LogFormat::Json));
    let shown: Vec<_> = request.overrides.iter().map(|given| (given.layer, given.name.as_str())).collect();
    let env = Layer::Env;
    let flag = Layer::Flag;
    let expected = [(env, "BULKHEAD_OTLP_GRPC"), (env, "BULKHEAD_SET"), (env, "BULKHEAD_SET"), (flag, "--http")];
    assert_eq!(shown, expected);
    // `--set` replaces the values of BULKHEAD_SET instead of adding to them. Other flags do not affect them.
    let Ok(Invocation::Run { request, .. }) = parsed("--set a.b=c") else { panic!("expected the run command") };
    assert_eq!(request.overrides.iter().filter(|given| given.name.contains("SET")).count(), 0);
}

#[test]
fn misspelt_variables_are_reported_and_unrelated_ones_are_ignored() {
    let names =
        ["BULKHEAD_STORGE", "BULKHEAD_OTLP_GRCP", "BULKHEAD_LOKI_BIN", "BULKHEAD_SERVICE_HOST", "BULKHEAD_HTTP"];
    let notices = suggest_variable(names.iter().map(OsString::from));
    let texts: Vec<_> = notices.iter().map(|notice| notice.message.as_str()).collect();
    let expected = ["BULKHEAD_STORGE", "BULKHEAD_OTLP_GRCP"].map(|name| format!("unknown environment variable {name}"));
    assert_eq!(texts, expected);
}

#[test]
fn help_hides_the_values_of_environment_variables() {
    fn visit(command: &clap::Command) {
        for arg in command.get_arguments() {
            assert!(arg.get_env().is_none() || arg.is_hide_env_values_set());
        }
        for subcommand in command.get_subcommands() {
            visit(subcommand);
        }
    }
    visit(&Cli::command());
}

#[test]
fn the_short_help_has_one_line_per_command() {
    let help = Cli::command().render_help().to_string();
    assert!(help.lines().count() <= Cli::command().get_subcommands().count() + 10, "{help}");
}
