//! Accepts the flags of `alloy run`, so that a copied command line starts the gateway.
//!
//! Each flag is logged with its replacement, or as ignored. The configuration file must have been converted (`gateway convert`).

use config::{Finding, Layer, Override, OverrideValue};
use std::ffi::OsString;

/// What becomes of a flag's value.
enum Meaning {
    /// It is at this path of the configuration, and this is how to write it.
    Path(&'static str, &'static str),
    /// A list with commas between, at this path.
    List(&'static str, &'static str),
    /// The flag is not needed, with the reason.
    Ignored(&'static str),
    /// An unsupported flag, with the remedy.
    Removed(&'static str),
}

use Meaning::{Ignored, List, Path, Removed};

/// Every flag of `alloy run`, by prefix; the first match counts.
const FLAGS: [(&str, Meaning); 21] = [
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
        Removed("name the members below `cluster.join`; `dns+NAME` resolves all addresses of a name"),
    ),
    ("cluster.enable-tls", Removed("name the secret of the members as `cluster.key_file`: it encrypts their messages")),
    ("cluster.tls-", Removed("name the secret of the members as `cluster.key_file`: it encrypts their messages")),
    ("cluster.wait-timeout", Removed("members wait for `cluster.wait_for_size` without an end")),
    ("cluster.", Ignored("members find the way by themselves")),
    ("server.http.ui-path-prefix", Ignored("the page is at /")),
    ("server.http.", Ignored("it needs no setting")),
    ("stability.level", Ignored("there is one level")),
    ("disable-reporting", Ignored("nothing is ever reported")),
    ("config.format", Removed("convert the file once: `gateway convert --from ...`")),
    ("config.", Ignored("it needs no setting")),
    ("feature.", Ignored("it needs no setting")),
    ("windows.", Ignored("it needs no setting")),
];

/// Flags of Alloy that may be given without a value.
const SWITCHES: [&str; 6] = [
    "cluster.enabled",
    "cluster.enable-tls",
    "disable-reporting",
    "server.http.enable-pprof",
    "server.http.disable-support-bundle",
    "config.bypass-conversion-errors",
];

/// What was taken out of a command line.
#[derive(Debug, Default)]
pub(super) struct TranslatedFlags {
    pub(super) overrides: Vec<Override>,
    pub(super) notices: Vec<Finding>,
}

/// Takes Alloy's flags out of the arguments of `run`, which begin after the program's name and the verb.
pub(super) fn take(args: &mut Vec<OsString>) -> TranslatedFlags {
    let (mut taken, mut left) = (TranslatedFlags::default(), Vec::new());
    let mut rest = std::mem::take(args).into_iter().peekable();
    left.extend(rest.by_ref().take(2));
    while let Some(arg) = rest.next() {
        let Some(word) = arg.to_str() else {
            left.push(arg);
            continue;
        };
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (word, None),
        };
        let known =
            name.strip_prefix("--").and_then(|name| Some((name, FLAGS.iter().find(|(flag, _)| fits(name, flag))?)));
        if let Some((name, (_, meaning))) = known {
            let is_switch = SWITCHES.contains(&name) || name.starts_with("feature.");
            let value = value.or_else(|| if is_switch { None } else { rest.next()?.into_string().ok() });
            taken.flag(name, &value.unwrap_or_else(|| "true".to_owned()), meaning);
        } else if !word.starts_with('-') && !word.is_empty() {
            left.extend(taken.file(word));
        } else {
            // Every flag of ours takes a value, which must not be taken for the file.
            let alone =
                value.is_some() || matches!(word, "-h" | "--help") || (word.starts_with("-c") && word.len() > 2);
            left.push(arg);
            left.extend(rest.next_if(|_| !alone));
        }
    }
    *args = left;
    taken
}

/// A flag of the table that ends in a dot or a dash matches as a prefix.
fn fits(name: &str, flag: &str) -> bool {
    name == flag || (flag.ends_with(['.', '-']) && name.starts_with(flag))
}

impl TranslatedFlags {
    fn flag(&mut self, name: &str, value: &str, meaning: &Meaning) {
        let name = format!("--{name}");
        let (given, help) = match meaning {
            Path(path, ours) => (Some(OverrideValue::At(path, value.to_owned())), format!("write `{ours}`")),
            List(path, ours) => {
                let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
                let items: Vec<String> = items.map(|item| format!("{item:?}")).collect();
                (Some(OverrideValue::Set(format!("{path}=[{}]", items.join(", ")))), format!("write `{ours}`"))
            }
            Ignored(why) => (None, format!("leave it out: {why}")),
            Removed(fix) => (None, (*fix).to_owned()),
        };
        let what =
            if given.is_some() { "is Alloy's flag and is understood" } else { "is Alloy's flag and does nothing here" };
        self.notices.push(Finding::warning("", None, format!("`{name}` {what}")).help(help));
        self.overrides.extend(given.map(|value| Override { layer: Layer::Flag, name, value }));
    }

    /// Alloy takes its file as a positional argument; the gateway takes it with `-c`.
    fn file(&mut self, path: &str) -> Vec<OsString> {
        if path.ends_with(".alloy") || path.ends_with(".river") {
            let help = format!(
                "convert it once: `gateway convert --from alloy {path} --output gateway.yaml`, and name that file"
            );
            self.notices.push(Finding::error("", None, format!("{path} is written in Alloy's language")).help(help));
            return Vec::new();
        }
        let finding = Finding::warning("", None, format!("{path} is taken for the configuration"));
        self.notices.push(finding.help(format!("write `-c {path}`")));
        vec!["-c".into(), path.into()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(line: &str) -> (String, TranslatedFlags) {
        let mut args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let taken = take(&mut args);
        let left: Vec<_> = args.iter().map(|arg| arg.to_string_lossy()).collect();
        (left.join(" "), taken)
    }

    /// The arguments that Alloy's chart writes, with the file converted.
    const CHART: &str = "gateway run /etc/bulkhead/gateway.yaml --storage.path=/var/lib/x --server.http.listen-addr=0.0.0.0:12345 \
        --server.http.ui-path-prefix=/ --disable-reporting --cluster.enabled=true --cluster.join-addresses=a-cluster,b:1 \
        --cluster.name=c --stability.level=generally-available";

    #[test]
    fn the_line_of_alloys_chart_becomes_ours() {
        let (left, taken) = taken(CHART);
        assert_eq!(left, "gateway run -c /etc/bulkhead/gateway.yaml");
        let reported = |given: &Override| match &given.value {
            OverrideValue::At(path, text) => format!("{} {path}={text}", given.name),
            OverrideValue::Set(text) => format!("{} {text}", given.name),
        };
        let wanted = [
            "--storage.path storage.path=/var/lib/x",
            "--server.http.listen-addr http.listen=0.0.0.0:12345",
            "--cluster.enabled cluster.enabled=true",
            "--cluster.join-addresses cluster.join=[\"a-cluster\", \"b:1\"]",
            "--cluster.name cluster.name=c",
        ];
        assert_eq!(taken.overrides.iter().map(reported).collect::<Vec<_>>(), wanted);
        assert_eq!(taken.notices.len(), 9, "each word of the old line is named once");
    }

    #[test]
    fn our_own_flags_pass_and_values_are_not_taken_for_files() {
        let ours = "gateway run -c a.yaml --set a.b=c --http 127.0.0.1:1 --storage=/d -cb.yaml";
        let (left, found) = taken(ours);
        assert_eq!((left.as_str(), found.notices.len()), (ours, 0));
        let (left, found) = taken("gateway run --storage.path /d --cluster.enabled --http x");
        assert_eq!((left.as_str(), found.overrides.len()), ("gateway run --http x", 2));
    }

    #[test]
    fn a_file_of_alloy_is_refused_with_the_way_to_convert_it() {
        let (left, found) = taken("gateway run /etc/alloy/config.alloy");
        assert_eq!(left, "gateway run");
        let help = found.notices[0].help.as_deref().unwrap_or_default();
        assert!(help.contains("gateway convert --from alloy /etc/alloy/config.alloy"), "{help}");
    }
}
