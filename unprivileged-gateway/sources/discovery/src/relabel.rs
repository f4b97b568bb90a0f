//! Turns discovered labels into a target by applying the defaults (`job`, scheme, path) and then the relabelling rules.
//!
//! [`job`] handles a list of targets, and [`target`] one. As in Prometheus 3, a missing port defaults to 80 or 443 and
//! is not added to `instance`.

pub use crate::discovered::{DiscoveredTarget, Source, TargetDefaults};

use crate::discovered::{INTERVAL, PARAM, PATH, SCHEME, TIMEOUT};
use crate::target_groups::odd_character;
use crate::{Dropped, Job, Settings, Target, TargetOptions, duration};
use metrics::relabel::Rules;
use metrics::series::{SERIES_BYTES_MAX, SERIES_LABELS_MAX};
use model::labels::LabelsBuilder;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

const ADDRESS: &str = "__address__";
const NATIVE_HISTOGRAMS: &str = "__scrape_native_histograms__";
const CLASSIC_HISTOGRAMS: &str = "__always_scrape_classic_histograms__";

/// The result of relabelling a target. Every variant holds the discovered target.
#[derive(Clone, Debug)]
pub enum Outcome {
    Target(Arc<Target>),
    /// A rule dropped it.
    Dropped(DiscoveredTarget),
    /// It cannot be scraped; the message names it and gives the reason.
    Unusable(DiscoveredTarget, Arc<str>),
}

/// Relabels one target. The result depends only on the arguments.
pub fn target(discovered: DiscoveredTarget, rules: &Rules) -> Outcome {
    let mut labels = discovered.editor();
    if !rules.apply(&mut labels) {
        return Outcome::Dropped(discovered);
    }
    let address: String = labels.get(ADDRESS).chars().take(200).collect();
    match finish(&mut labels, &discovered, rules) {
        Ok(target) => Outcome::Target(Arc::new(target)),
        Err(why) => Outcome::Unusable(discovered, format!("target `{address}`: {why}").into()),
    }
}

/// Relabels all targets of a job, and merges identical ones.
pub fn job<S: Source + 'static>(
    id: &str,
    settings: Settings,
    defaults: TargetDefaults,
    rules: &Rules,
    found: impl IntoIterator<Item = S>,
) -> Job {
    let defaults = Arc::new(defaults);
    let mut collector = Collector::new(settings.keep_dropped);
    for source in found {
        collector.add(target(DiscoveredTarget { defaults: defaults.clone(), source: Arc::new(source) }, rules));
    }
    collector.into_job(id.into(), settings.into())
}

/// Gathers the targets of one job.
#[derive(Debug, Default)]
pub struct Collector {
    targets: Vec<Arc<Target>>,
    seen: HashSet<u64>,
    dropped: Vec<Dropped>,
    dropped_total: usize,
    unusable: Option<Arc<str>>,
    unusable_total: usize,
    keep_dropped: usize,
}

impl Collector {
    pub fn new(keep_dropped: usize) -> Collector {
        Collector { keep_dropped, ..Collector::default() }
    }

    pub fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Target(target) => {
                if self.seen.insert(target.key) {
                    self.targets.push(target);
                }
            }
            Outcome::Dropped(discovered) => {
                self.dropped_total += 1;
                if self.dropped.len() < self.keep_dropped {
                    self.dropped.push(Dropped { discovered });
                }
            }
            Outcome::Unusable(_, why) => {
                self.unusable_total += 1;
                self.unusable.get_or_insert(why);
            }
        }
    }

    /// Returns the job. Targets that cannot be scraped are reported as its problem, and the others are kept.
    pub fn into_job(self, id: Arc<str>, settings: Arc<Settings>) -> Job {
        let problem = self.unusable.map(|why| match self.unusable_total {
            1 => why.to_string(),
            2 => format!("{why}; 1 more target cannot be scraped"),
            total => format!("{why}; {} more targets cannot be scraped", total - 1),
        });
        let Collector { targets, dropped, dropped_total, .. } = self;
        Job {
            id,
            settings,
            targets,
            dropped,
            dropped_total,
            problem,
            notice: None,
            empty_reason: None,
            is_mismatched: false,
            annotated_pods: None,
        }
    }
}

/// Builds the target from its labels after relabelling.
fn finish(labels: &mut LabelsBuilder, discovered: &DiscoveredTarget, rules: &Rules) -> Result<Target, String> {
    let defaults = &*discovered.defaults;
    let https = match labels.get(SCHEME) {
        "http" | "" => false,
        "https" => true,
        other => return Err(format!("the scheme `{other}` is neither http nor https")),
    };
    let address: Arc<str> = host_and_port(labels.get(ADDRESS), if https { 443 } else { 80 })?.into();
    let interval = duration_label(labels.get(INTERVAL), defaults.interval, "interval")?;
    let timeout = duration_label(labels.get(TIMEOUT), defaults.timeout, "timeout")?;
    let options = TargetOptions {
        is_port_implied: labels.get(ADDRESS) != &*address && address.ends_with(if https { ":443" } else { ":80" }),
        native_histograms: flag(labels, NATIVE_HISTOGRAMS)?,
        classic_histograms: flag(labels, CLASSIC_HISTOGRAMS)?,
        has_loopback_instance: labels.get("instance").is_empty() && crate::loopback::is_loopback(&address),
        is_of_this_node: false,
    };
    if labels.get("instance").is_empty() {
        let instance = labels.get(ADDRESS).to_owned();
        labels.set("instance", &instance);
    }
    let path: Arc<str> = path_and_query(labels, defaults).into();
    let requested = |name: &str| matches!(name, ADDRESS | SCHEME | PATH) || name.starts_with(PARAM);
    labels.retain(|name| !name.starts_with("__") || requested(name));
    let key = labels.finish().hash_of(|_| true);
    labels.retain(|name| !name.starts_with("__"));
    defaults.names.escape_all(labels);
    // The limits are half of those of a series, which leaves room for the series' own labels.
    let count_max = SERIES_LABELS_MAX / 2;
    let bytes_max = SERIES_BYTES_MAX / 2;
    if labels.len() > count_max || labels.bytes() > bytes_max {
        return Err(format!("it has more than {count_max} labels or {} MiB of them; remove some", bytes_max >> 20));
    }
    let labels = labels.finish();
    let discovered = discovered.clone();
    Ok(Target {
        labels,
        discovered,
        rules: rules.clone(),
        https,
        address,
        path,
        interval,
        timeout: timeout.min(interval),
        key,
        options,
    })
}

/// Reads a label that holds a boolean in one of Go's spellings.
fn flag(labels: &LabelsBuilder, name: &str) -> Result<Option<bool>, String> {
    match labels.get(name) {
        "" => Ok(None),
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Ok(Some(true)),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Ok(Some(false)),
        other => Err(format!("`{name}` is `{other}`; write true or false")),
    }
}

/// Parses a duration that a rule may have set.
fn duration_label(text: &str, default: Duration, what: &str) -> Result<Duration, String> {
    match duration::parse(text) {
        _ if text.is_empty() => Ok(default),
        Some(duration) if !duration.is_zero() => Ok(duration),
        _ => Err(format!("`{text}` is not a valid scrape {what}; write a number and a unit, such as 30s")),
    }
}

/// Validates an address and returns it as `host:port`, with `default_port` if it has none.
fn host_and_port(address: &str, default_port: u16) -> Result<String, String> {
    if address.is_empty() {
        return Err("its address is empty, or no address is left after relabelling".to_owned());
    }
    if let Some(character) = odd_character(address) {
        return Err(format!("the address has {character}"));
    }
    if address.contains(|c: char| c == '/' || c == '@' || c == '?' || c == '#' || c.is_whitespace() || c.is_control()) {
        return Err("the address is not HOST or HOST:PORT".to_owned());
    }
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || (!bracketed && host.contains([':', '[', ']'])) {
        return Err("the address is not HOST or HOST:PORT; enclose an IPv6 address in brackets".to_owned());
    }
    match port {
        "" => Ok(format!("{host}:{default_port}")),
        _ if port.parse::<u16>().is_ok_and(|port| port > 0) => Ok(format!("{host}:{port}")),
        _ => Err("the port of the address is not a number from 1 to 65535".to_owned()),
    }
}

/// The bytes that Go percent-encodes in a query and in a path.
const QUERY_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const PATH_ESCAPED: &AsciiSet = &QUERY_ESCAPED
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Returns the path and query of the request. The `__param_...` labels override the job's parameters.
fn path_and_query(labels: &LabelsBuilder, defaults: &TargetDefaults) -> String {
    let mut out = String::new();
    let path = labels.get(PATH);
    if !path.starts_with('/') {
        out.push('/');
    }
    out.extend(utf8_percent_encode(path, PATH_ESCAPED));
    let mut params: BTreeMap<&str, Vec<&str>> = defaults
        .params
        .iter()
        .map(|(name, values)| (name.as_str(), values.iter().map(String::as_str).collect()))
        .collect();
    for (name, value) in labels.iter() {
        let Some(name) = name.strip_prefix(PARAM) else { continue };
        let values = params.entry(name).or_default();
        match values.first_mut() {
            Some(first) => *first = value,
            None => values.push(value),
        }
    }
    let mut separator = '?';
    for (name, value) in params.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value))) {
        out.push(separator);
        separator = '&';
        out.push_str(&query_escape(name));
        out.push('=');
        out.push_str(&query_escape(value));
    }
    out
}

/// Encodes a name or value of a query as Go does.
fn query_escape(text: &str) -> String {
    utf8_percent_encode(text, QUERY_ESCAPED).to_string().replace("%20", "+")
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::relabel::Rule;
    use model::labels::Labels;

    fn relabelled(labels: &[(&str, &str)], rules: &[(&str, &str)]) -> Outcome {
        let rule = |(target, text): &(&str, &str)| Rule {
            target_label: (*target).to_owned(),
            replacement: (*text).to_owned(),
            ..Rule::default()
        };
        let rules = Rules::new(&rules.iter().map(rule).collect::<Vec<_>>()).expect("the rules are valid");
        let mut defaults = TargetDefaults::new("node", &Settings::default());
        defaults.params.insert("match[]".to_owned(), vec!["a b".to_owned(), "c".to_owned()]);
        let source = Arc::new(Labels::new(labels.iter().copied()));
        target(DiscoveredTarget { defaults: defaults.into(), source }, &rules)
    }

    fn url(labels: &[(&str, &str)], rules: &[(&str, &str)]) -> String {
        match relabelled(labels, rules) {
            Outcome::Target(target) => target.url(),
            Outcome::Dropped(_) => "dropped".to_owned(),
            Outcome::Unusable(_, why) => why.to_string(),
        }
    }

    #[test]
    fn default_port_is_added_to_the_address_but_not_to_instance() {
        for (address, https, host_and_port) in [
            ("a:9100", false, "a:9100"),
            ("a", false, "a:80"),
            ("a", true, "a:443"),
            ("a:", true, "a:443"),
            ("10.0.0.1:9100", false, "10.0.0.1:9100"),
            ("[fd00::1]", false, "[fd00::1]:80"),
            ("[fd00::1]:9100", false, "[fd00::1]:9100"),
        ] {
            let scheme = if https { "https" } else { "http" };
            let Outcome::Target(target) = relabelled(&[(ADDRESS, address), (SCHEME, scheme)], &[]) else {
                panic!("{address}")
            };
            assert_eq!((&*target.address, target.https), (host_and_port, https));
            assert_eq!(target.options.is_port_implied, !address.ends_with("9100"));
            assert_eq!(target.labels, Labels::new([("instance", address), ("job", "node")]));
        }
        for address in ["", "a:b", "a:0", "a:65536", "fd00::1", "http://a:1", "a/b", "me@a:1", "a b", ":80", "[a:1"] {
            assert!(matches!(relabelled(&[(ADDRESS, address)], &[]), Outcome::Unusable(..)), "{address}");
        }
    }

    #[test]
    fn rules_may_change_every_part_of_the_request() {
        let address = [(ADDRESS, "a:1")];
        assert_eq!(url(&address, &[]), "http://a:1/metrics?match%5B%5D=a+b&match%5B%5D=c");
        let rules = [(SCHEME, "https"), (PATH, "x y/é"), (ADDRESS, "b:2"), ("__param_z", "1")];
        assert_eq!(url(&address, &rules), "https://b:2/x%20y/%C3%A9?match%5B%5D=a+b&match%5B%5D=c&z=1");
        let own_parameter = [(ADDRESS, "a:1"), ("__param_match[]", "own")];
        assert_eq!(url(&own_parameter, &[]), "http://a:1/metrics?match%5B%5D=own&match%5B%5D=c");
        assert!(url(&address, &[(SCHEME, "ftp")]).contains("the scheme `ftp`"));
        assert!(url(&address, &[(ADDRESS, "")]).contains("no address is left"));
        assert!(url(&address, &[(INTERVAL, "often")]).contains("`often` is not a valid scrape interval"));
        let Outcome::Target(target) = relabelled(&address, &[(INTERVAL, "5s")]) else { panic!("expected a target") };
        assert_eq!((target.interval, target.timeout), (Duration::from_secs(5), Duration::from_secs(5)));
    }

    #[test]
    fn key_depends_only_on_url_and_final_labels() {
        let key = |labels: &[(&str, &str)]| match relabelled(labels, &[]) {
            Outcome::Target(target) => target.key,
            other => panic!("{other:?}"),
        };
        let base = key(&[(ADDRESS, "a:1")]);
        for same in [("__meta_x", "y"), ("__tmp", "y")] {
            assert_eq!(key(&[(ADDRESS, "a:1"), same]), base);
        }
        for other in [("x", "y"), ("__param_x", "y"), (PATH, "/x"), (SCHEME, "https")] {
            assert_ne!(key(&[(ADDRESS, "a:1"), other]), base);
        }
    }

    #[test]
    fn identical_targets_are_merged_and_invalid_ones_do_not_affect_others() {
        let found = ["a:1", "a:1", "b:1", "c:x", "d:x"].map(|address| Labels::new([(ADDRESS, address)]));
        let drop = Rule {
            source_labels: vec![ADDRESS.to_owned()],
            regex: "b:1".to_owned(),
            action: metrics::relabel::Action::Drop,
            ..Rule::default()
        };
        let settings = Settings::default();
        let rules = Rules::new(&[drop]).expect("the rule is valid");
        let defaults = TargetDefaults::new("node", &settings);
        let job = job("static/node", settings, defaults, &rules, found);
        assert_eq!((job.targets.len(), job.dropped_total), (1, 1));
        assert_eq!(job.dropped[0].discovered.labels().get(ADDRESS), "b:1");
        let problem = job.problem.unwrap_or_default();
        assert!(
            problem.starts_with("target `c:x`") && problem.ends_with("1 more target cannot be scraped"),
            "{problem}"
        );
    }

    #[test]
    fn target_labels_are_escaped_and_can_override_histogram_settings() {
        let labels = [(ADDRESS, "a:1"), ("k8s.zone", "z"), (NATIVE_HISTOGRAMS, "false")];
        let Outcome::Target(target) = relabelled(&labels, &[(CLASSIC_HISTOGRAMS, "1")]) else {
            panic!("expected a target")
        };
        assert_eq!(target.labels.get("k8s_zone"), "z");
        assert_eq!((target.options.native_histograms, target.options.classic_histograms), (Some(false), Some(true)));
        assert!(url(&labels, &[(NATIVE_HISTOGRAMS, "no")]).contains("write true or false"));
        assert!(url(&[(ADDRESS, "a\u{200b}:1")], &[]).contains("an invisible character (U+200B)"));
    }
}
