//! Accepts the flags of `alloy run`, so that an existing Alloy command line starts the gateway.
//!
//! Each flag is logged with its replacement, or as ignored. The configuration file must have been converted (`gateway
//! convert`).

use config::{Finding, Layer, Override, OverrideValue};
use std::ffi::OsString;

enum Translation {
    /// Sets a configuration key. Holds the key and the recommended replacement.
    Path(&'static str, &'static str),
    /// Sets a configuration key to a comma-separated list.
    List(&'static str, &'static str),
    /// The flag is not needed. Holds the reason.
    Ignored(&'static str),
    /// The flag is not supported. Holds the remedy.
    Removed(&'static str),
}

use Translation::{Ignored, List, Path, Removed};

/// The flags of `alloy run`, by name or prefix. The first match applies.
const FLAGS: [(&str, Translation); 21] = [
    ("server.http.listen-addr", Path("http.listen", "--http ADDR")),
    ("storage.path", Path("storage.path", "--storage DIR")),
    ("cluster.enabled", Path("cluster.enabled", "cluster: { enabled: true }")),
    ("cluster.name", Path("cluster.name", "cluster: { name: NAME }")),
    ("cluster.node-name", Path("node.name", "node: { name: NAME }")),
    ("cluster.advertise-address", Path("cluster.advertise", "cluster: { advertise: ADDR }")),
    ("cluster.wait-for-size", Path("cluster.wait_for_size", "cluster: { wait_for_size: N }")),
    ("cluster.join-addresses", List("cluster.join", "cluster: { join: [ ... ] }")),
    (
        "cluster.discover-peers",
        Removed("list the members in `cluster.join`; `dns+NAME` resolves all addresses of a name"),
    ),
    ("cluster.enable-tls", Removed("set `cluster.key_file`; this shared key encrypts cluster traffic")),
    ("cluster.tls-", Removed("set `cluster.key_file`; this shared key encrypts cluster traffic")),
    ("cluster.wait-timeout", Removed("remove the flag; `cluster.wait_for_size` has no timeout")),
    ("cluster.", Ignored("the cluster configures this automatically")),
    ("server.http.ui-path-prefix", Ignored("the web UI is always served at /")),
    ("server.http.", Ignored("the gateway has no such setting")),
    ("stability.level", Ignored("the gateway has no stability levels")),
    ("disable-reporting", Ignored("the gateway never sends usage reports")),
    ("config.format", Removed("convert the file once: `gateway convert --from ...`")),
    ("config.", Ignored("the gateway has no such setting")),
    ("feature.", Ignored("the gateway has no such setting")),
    ("windows.", Ignored("the gateway has no such setting")),
];

/// Alloy flags that may be given without a value.
const SWITCHES: [&str; 6] = [
    "cluster.enabled",
    "cluster.enable-tls",
    "disable-reporting",
    "server.http.enable-pprof",
    "server.http.disable-support-bundle",
    "config.bypass-conversion-errors",
];

/// The overrides and warnings that result from the Alloy flags of a command line.
#[derive(Debug, Default)]
pub(super) struct TranslatedFlags {
    pub(super) overrides: Vec<Override>,
    pub(super) notices: Vec<Finding>,
}

/// Removes Alloy's flags from `args` and translates them. The first two arguments are the program name and `run`.
pub(super) fn take(args: &mut Vec<OsString>) -> TranslatedFlags {
    let mut translated = TranslatedFlags::default();
    let mut remaining = Vec::new();
    let mut rest = std::mem::take(args).into_iter().peekable();
    remaining.extend(rest.by_ref().take(2));
    while let Some(arg) = rest.next() {
        let Some(word) = arg.to_str() else {
            remaining.push(arg);
            continue;
        };
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (word, None),
        };
        let known = name
            .strip_prefix("--")
            .and_then(|name| Some((name, FLAGS.iter().find(|(flag, _)| flag_matches(name, flag))?)));
        if let Some((name, (_, translation))) = known {
            let is_switch = SWITCHES.contains(&name) || name.starts_with("feature.");
            let value = value.or_else(|| if is_switch { None } else { rest.next()?.into_string().ok() });
            translated.flag(name, &value.unwrap_or_else(|| "true".to_owned()), translation);
        } else if !word.starts_with('-') && !word.is_empty() {
            remaining.extend(translated.file(word));
        } else {
            // Every gateway flag has a value, which must not be mistaken for the configuration file.
            let has_no_separate_value =
                value.is_some() || matches!(word, "-h" | "--help") || (word.starts_with("-c") && word.len() > 2);
            remaining.push(arg);
            remaining.extend(rest.next_if(|_| !has_no_separate_value));
        }
    }
    *args = remaining;
    translated
}

/// A `flag` that ends in a dot or a dash matches as a prefix.
fn flag_matches(name: &str, flag: &str) -> bool {
    name == flag || (flag.ends_with(['.', '-']) && name.starts_with(flag))
}

impl TranslatedFlags {
    fn flag(&mut self, name: &str, value: &str, translation: &Translation) {
        let name = format!("--{name}");
        let (given, help) = match translation {
            Path(path, replacement) => {
                (Some(OverrideValue::At(path, value.to_owned())), format!("write `{replacement}`"))
            }
            List(path, replacement) => {
                let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
                let items: Vec<String> = items.map(|item| format!("{item:?}")).collect();
                (Some(OverrideValue::Set(format!("{path}=[{}]", items.join(", ")))), format!("write `{replacement}`"))
            }
            Ignored(why) => (None, format!("remove the flag; {why}")),
            Removed(fix) => (None, (*fix).to_owned()),
        };
        let message =
            if given.is_some() { "is an Alloy flag and was translated" } else { "is an Alloy flag and is ignored" };
        self.notices.push(Finding::warning("", None, format!("`{name}` {message}")).help(help));
        self.overrides.extend(given.map(|value| Override { layer: Layer::Flag, name, value }));
    }

    /// Translates Alloy's positional configuration file to `-c`.
    fn file(&mut self, path: &str) -> Vec<OsString> {
        if path.ends_with(".alloy") || path.ends_with(".river") {
            let help =
                format!("run `gateway convert --from alloy {path} --output gateway.yaml`, then use `-c gateway.yaml`");
            self.notices.push(Finding::error("", None, format!("{path} is an Alloy configuration")).help(help));
            return Vec::new();
        }
        let finding = Finding::warning("", None, format!("{path} is used as the configuration file"));
        self.notices.push(finding.help(format!("write `-c {path}`")));
        vec!["-c".into(), path.into()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(line: &str) -> (String, TranslatedFlags) {
        let mut args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let translated = take(&mut args);
        let remaining: Vec<_> = args.iter().map(|arg| arg.to_string_lossy()).collect();
        (remaining.join(" "), translated)
    }

    /// The arguments that Alloy's chart writes, with the file converted.
    const CHART: &str = "gateway run /etc/bulkhead/gateway.yaml --storage.path=/var/lib/x \
        --server.http.listen-addr=0.0.0.0:12345 --server.http.ui-path-prefix=/ --disable-reporting \
        --cluster.enabled=true --cluster.join-addresses=a-cluster,b:1 --cluster.name=c \
        --stability.level=generally-available";

    #[test]
    fn the_command_line_of_alloys_chart_is_translated() {
        let (remaining, translated) = translate(CHART);
        assert_eq!(remaining, "gateway run -c /etc/bulkhead/gateway.yaml");
        let reported = |given: &Override| match &given.value {
            OverrideValue::At(path, text) => format!("{} {path}={text}", given.name),
            OverrideValue::Set(text) => format!("{} {text}", given.name),
        };
        let expected = [
            "--storage.path storage.path=/var/lib/x",
            "--server.http.listen-addr http.listen=0.0.0.0:12345",
            "--cluster.enabled cluster.enabled=true",
            "--cluster.join-addresses cluster.join=[\"a-cluster\", \"b:1\"]",
            "--cluster.name cluster.name=c",
        ];
        assert_eq!(translated.overrides.iter().map(reported).collect::<Vec<_>>(), expected);
        assert_eq!(translated.notices.len(), 9, "each Alloy argument gets one notice");
    }

    #[test]
    fn gateway_flags_are_kept_and_their_values_are_not_treated_as_files() {
        let line = "gateway run -c a.yaml --set a.b=c --http 127.0.0.1:1 --storage=/d -cb.yaml";
        let (remaining, found) = translate(line);
        assert_eq!((remaining.as_str(), found.notices.len()), (line, 0));
        let (remaining, found) = translate("gateway run --storage.path /d --cluster.enabled --http x");
        assert_eq!((remaining.as_str(), found.overrides.len()), ("gateway run --http x", 2));
    }

    #[test]
    fn an_alloy_file_is_rejected_with_the_convert_command() {
        let (remaining, found) = translate("gateway run /etc/alloy/config.alloy");
        assert_eq!(remaining, "gateway run");
        let help = found.notices[0].help.as_deref().unwrap_or_default();
        assert!(help.contains("gateway convert --from alloy /etc/alloy/config.alloy"), "{help}");
    }
}
