//! Merges files, environment variables and flags into one [`Config`].
//!
//! Later layers override earlier ones: defaults, files in the order given, `BULKHEAD_` variables, flags. Every value
//! keeps its origin, and `key: null` removes what an earlier layer has set.

use crate::azure_defaults::{self, VariableDefault};
use crate::environment::Environment;
use crate::expand::expand;
use crate::finding::Finding;
use crate::secret_places::hide_secrets;
use crate::size_limit::SizeLimit;
use crate::source::{Layer, Place, Source, Sources};
use crate::validate::walk;
use crate::yaml_tree::{self, Entry, Node, Value};
use crate::{BUDGET_BYTES_DEFAULT, Config, Findings, PROBE_SOCKET, check, misread, schema, series_defaults};
use model::quantity::print_size;
use std::path::{Path, PathBuf};

/// The maximum size of a configuration file.
pub(super) const FILE_BYTES_MAX: u64 = 4 << 20;
/// The maximum number of files that are given as texts. Even an empty one uses memory.
const TEXTS_MAX: usize = 10_000;

/// The configuration that is used without a file. It has no destinations, so no data leaves the machine.
const BUILT_IN: &str = "receive: { otlp: {} }\nscrape: { self: {}, host: {} }\nlocal_view: {}\n";
/// This part is added if the probe's socket exists or is set in the environment. `make run` lets the probe read the
/// machine's own log files as `system`.
const BUILT_IN_PROBE: &str =
    "probe: {}\nlogs: { pods: {}, files: { system: {} }, parse: auto }\nprofiles: { cpu: {} }\n";
/// This part is added if journalctl is installed.
const BUILT_IN_JOURNAL: &str = "logs: { journal: {}, parse: auto }\n";
/// The variable that names the probe's socket.
const SOCKET_VARIABLE: &str = "BULKHEAD_PROBE_SOCKET";
/// The search path for programs if `PATH` is not set.
const PATH_DEFAULT: &str = "/usr/local/bin:/usr/bin:/bin";

/// The start of a notice that ends with the name of a variable. It is dropped if the configuration uses that variable.
pub const UNKNOWN_VARIABLE: &str = "unknown environment variable ";

/// The inputs of a load.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Files, or directories whose `*.yaml` files are read in name order. If empty, the built-in configuration is used.
    pub files: Vec<PathBuf>,
    /// Values from variables and flags. They are applied in this order, so variables must come first.
    pub overrides: Vec<Override>,
    /// Warnings from the caller, reported with the others.
    pub notices: Vec<Finding>,
}

/// One value from a variable or a flag.
#[derive(Clone, Debug)]
pub struct Override {
    pub layer: Layer,
    /// The name as the user wrote it, such as `--http` or `BULKHEAD_HTTP`.
    pub name: String,
    pub value: OverrideValue,
}

/// The form of an override.
#[derive(Clone, Debug)]
pub enum OverrideValue {
    /// A text for one fixed path.
    At(&'static str, String),
    /// An assignment `a.b=c`, whose value is YAML.
    Set(String),
}

/// A valid configuration, and the origins of its values.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: Config,
    /// The warnings. A loaded configuration has no errors.
    pub findings: Findings,
    /// The files that were read, in order. It is empty for the built-in configuration.
    pub files: Vec<PathBuf>,
    pub(super) tree: Node,
    pub(super) sources: Sources,
}

impl Loaded {
    /// Returns a hash of the files as they are written. Members that run the same files have the same one, whatever
    /// their variables and flags are.
    pub fn files_hash(&self) -> u64 {
        let files = (0..).map_while(|at| self.sources.get(at)).filter(|source| source.layer == Layer::File);
        files.fold(0, |hash, source| xxhash_rust::xxh3::xxh3_64_with_seed(source.text.as_bytes(), hash))
    }

    /// Returns whether the built-in configuration is used, because no file was given.
    pub fn built_in(&self) -> bool {
        self.files.is_empty()
    }
}

/// Reads, merges, expands and validates the configuration. `Err` contains every error that could be found.
pub fn load(request: &Request, environment: &dyn Environment) -> Result<Loaded, Findings> {
    load_with_texts(request, &[], environment)
}

/// Works like [`load`], with additional files that are given by name and text.
pub fn load_with_texts(
    request: &Request,
    texts: &[(String, String)],
    environment: &dyn Environment,
) -> Result<Loaded, Findings> {
    let mut load = Loader::new(request, environment);
    let mut trees = Vec::new();
    if request.files.is_empty() && texts.is_empty() {
        for text in load.built_in() {
            trees.extend(load.text(Source::new(Layer::Default, "built-in", text), text));
        }
    }
    for file in request.files.iter().flat_map(|path| load.yaml_files(path)).collect::<Vec<_>>() {
        trees.extend(load.file(&file));
    }
    if texts.len() > TEXTS_MAX {
        let finding = Finding::error("", None, format!("the configuration has more than {TEXTS_MAX} files"));
        return Err(Findings::new(vec![finding.help("combine some of them")], load.sources));
    }
    trees.extend(texts.iter().filter_map(|(name, text)| load.text(Source::new(Layer::File, name.clone(), text), text)));
    load.check_replaced_stages(&trees);
    trees.extend(request.overrides.iter().filter_map(|given| load.parse_override(given)));
    load.merge_and_validate(trees)
}

/// Loads only some top-level sections of the files, whatever errors the others have. The rest is the built-in
/// configuration. This is enough to reach a gateway that still runs with an earlier version of the files.
pub fn load_sections(request: &Request, sections: &[&str], environment: &dyn Environment) -> Result<Loaded, Findings> {
    let mut load = Loader::new(request, environment);
    let mut trees = Vec::from_iter(load.text(Source::new(Layer::Default, "built-in", BUILT_IN), BUILT_IN));
    for path in request.files.iter().flat_map(|path| load.yaml_files(path)).collect::<Vec<_>>() {
        trees.extend(load.file(&path).or_else(|| load.sections_of_invalid_file(&path, sections)));
    }
    trees.extend(request.overrides.iter().filter_map(|given| load.parse_override(given)));

    for tree in trees.iter_mut().skip(1) {
        if let Value::Map(entries) = &mut tree.value {
            entries.retain(|entry| sections.contains(&entry.key.as_str()));
        }
    }
    load.findings.clear();
    load.partial = false;
    load.merge_and_validate(trees)
}

struct Loader<'a> {
    sources: Sources,
    size: SizeLimit,
    findings: Vec<Finding>,
    environment: &'a dyn Environment,
    /// Whether a text could not be read, so that its keys are unknown.
    partial: bool,
}

impl<'a> Loader<'a> {
    fn new(request: &Request, environment: &'a dyn Environment) -> Loader<'a> {
        let findings = request.notices.clone();
        Loader { sources: Sources::default(), size: SizeLimit::default(), findings, environment, partial: false }
    }

    fn merge_and_validate(mut self, mut trees: Vec<Node>) -> Result<Loaded, Findings> {
        self.findings.extend(misread::check_nulls(&trees));
        let start = Place { source: usize::MAX, line: 1, column: 0, end_line: 1, end_column: 0 };
        let empty = Node { place: start, value: Value::Map(Vec::new()) };
        trees.insert(0, empty.clone());
        let mut tree = yaml_tree::merge(trees).unwrap_or(empty);
        tree.prune();
        self.findings.extend(misread::check_values(&tree));
        self.findings.retain(|finding| !is_about_used_variable(finding, &self.sources));
        self.check_zone();
        self.fill_defaults(&mut tree);
        self.validate(tree)
    }

    /// Parses the lines of some sections of a file that is not valid YAML as a whole. A section reaches from its key to
    /// the next line that is not indented.
    fn sections_of_invalid_file(&mut self, path: &Path, sections: &[&str]) -> Option<Node> {
        let mut text = String::new();
        let mut is_wanted = false;
        for line in crate::text_file::read_without_deadline(path, FILE_BYTES_MAX).ok()?.lines() {
            if line.starts_with(|first: char| !first.is_whitespace() && first != '#') {
                is_wanted = line.split_once(':').is_some_and(|(key, _)| sections.contains(&key));
            }
            text += if is_wanted { line } else { "" };
            text += "\n";
        }
        self.text(Source::new(Layer::File, path.display().to_string(), &text), &text)
    }

    /// Returns the parts of the built-in configuration that apply to this machine.
    fn built_in(&self) -> Vec<&'static str> {
        let probe = self.variable(SOCKET_VARIABLE).is_some() || self.environment.exists(Path::new(PROBE_SOCKET));
        let search_path = self.variable("PATH").unwrap_or_else(|| PATH_DEFAULT.to_owned());
        let journal = search_path.split(':').any(|dir| self.environment.exists(&Path::new(dir).join("journalctl")));
        let parts = [(BUILT_IN, true), (BUILT_IN_PROBE, probe), (BUILT_IN_JOURNAL, journal)];
        parts.into_iter().filter(|(_, on)| *on).map(|(text, _)| text).collect()
    }

    /// A list replaces that of an earlier file. For `process`, that could remove a stage which hides secrets.
    fn check_replaced_stages(&mut self, files: &[Node]) {
        fn names(list: &Entry) -> Vec<&str> {
            let Value::List(stages) = &list.node.value else { return Vec::new() };
            let names = stages.iter().filter_map(|stage| match &stage.entry("name")?.node.value {
                Value::Scalar(name) if !name.expanded => Some(name.text.as_str()),
                _ => None,
            });
            names.collect()
        }

        let lists: Vec<&Entry> = files.iter().filter_map(|file| file.entry("process")).collect();
        let Some((last, earlier)) = lists.split_last() else { return };
        let kept = names(last);
        let lost: Vec<&str> = earlier.iter().flat_map(|list| names(list)).filter(|name| !kept.contains(name)).collect();
        if !kept.is_empty() && !lost.is_empty() {
            let message =
                format!("`process` replaces that of an earlier file, so `{}` does not run", lost.join("`, `"));
            let finding = Finding::warning("process", Some(last.key_place), message);
            self.findings.push(finding.help("lists are not merged; put all stages into one file"));
        }
    }

    fn check_zone(&mut self) {
        let Some(value) = self.variable("TZ") else { return };
        let name = value.strip_prefix(':').unwrap_or(&value);
        if !name.is_empty() && !name.starts_with('/') && crate::parse::named_zone(name).is_none() {
            let message = "the variable TZ names no known time zone, so times without a zone are read as UTC";
            self.findings.push(Finding::warning("", None, message).help("set it to a name such as Europe/Berlin"));
        }
    }

    /// Returns the value of a variable that is set and not empty.
    fn variable(&self, name: &str) -> Option<String> {
        self.environment.variable(name).filter(|value| !value.is_empty())
    }

    /// Returns the files for one `-c` argument, in order.
    fn yaml_files(&mut self, path: &Path) -> Vec<PathBuf> {
        if !path.is_dir() {
            return vec![path.to_owned()];
        }
        let name = path.display();
        let entries = match std::fs::read_dir(path).and_then(|entries| entries.collect::<Result<Vec<_>, _>>()) {
            Ok(entries) => entries,
            Err(error) => {
                let finding = Finding::error("", None, format!("cannot read the directory {name}: {error}"));
                self.findings.push(finding.help("check the path given with -c and its permissions"));
                self.partial = true;
                return Vec::new();
            }
        };
        let visible = |path: &PathBuf| path.file_name().is_some_and(|name| !name.to_string_lossy().starts_with('.'));
        let mut files: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).filter(visible).collect();
        files.sort();
        for other in files.iter().filter(|path| is_misnamed_yaml(path)) {
            let finding = Finding::warning("", None, format!("{} is ignored", other.display()));
            self.findings.push(finding.help("only *.yaml files are read from a directory; rename it"));
        }
        files.retain(|path| path.extension().is_some_and(|extension| extension == "yaml"));
        if files.is_empty() {
            let finding = Finding::error("", None, format!("the directory {name} contains no *.yaml file"));
            self.findings.push(finding.help("put the configuration there, or give another path with -c"));
            self.partial = true;
        }
        files
    }

    fn file(&mut self, path: &Path) -> Option<Node> {
        let name = path.display().to_string();
        match crate::text_file::read_without_deadline(path, FILE_BYTES_MAX) {
            Ok(text) => self.text(Source::new(Layer::File, name, &text), &text),
            Err(error) => {
                let error = error.to_string();
                let (why, help) =
                    error.split_once("; ").unwrap_or((&error, "check the path given with -c and its permissions"));
                self.findings.push(Finding::error("", None, format!("cannot read {name}: {why}")).help(help));
                self.partial = true;
                None
            }
        }
    }

    fn text(&mut self, source: Source, text: &str) -> Option<Node> {
        if self.size.is_exceeded() {
            self.partial = true;
            return None;
        }
        let name = source.name.clone();
        let source = self.sources.add(source);
        let mut node = yaml_tree::parse_document(text, source, &mut self.size, &mut self.findings);

        // A truncated file would otherwise turn off all that it had configured, also if it is one of several.
        if node.take_if(|node| matches!(node.value, Value::Null | Value::Removed)).is_some() {
            let finding = Finding::error("", None, format!("{name} is empty, or has only comments"));
            self.findings.push(finding.help("restore its content, or write `{}` if it is meant to set nothing"));
        }
        self.finish(node, source)
    }

    /// Marks the secrets before any finding can quote this tree.
    fn finish(&mut self, node: Option<Node>, source: usize) -> Option<Node> {
        let Some(mut node) = node else {
            self.partial = true;
            return None;
        };
        if let Some(finding) = misread::find_split_secret(&node, schema::root()) {
            self.findings.push(finding);
            self.partial = true;
            return None;
        }
        hide_secrets(&node, Some(schema::root()), &mut self.sources);
        self.sources.mark_parsed(source);
        let environment = self.environment;
        // Shells know HOSTNAME without exporting it, and systemd does not set it.
        let variable =
            |name: &str| environment.variable(name).or_else(|| environment.host_name().filter(|_| name == "HOSTNAME"));
        expand(&mut node, &variable, &mut self.size, &mut self.findings);
        Some(node)
    }

    fn parse_override(&mut self, given: &Override) -> Option<Node> {
        let text = match &given.value {
            OverrideValue::At(_, text) | OverrideValue::Set(text) => text,
        };
        let source = self.sources.add(Source::new(given.layer, given.name.clone(), text));
        let width = text.lines().next().map_or(0, |line| line.chars().count());
        let whole = Place { source, line: 1, column: 0, end_line: 1, end_column: width };
        match &given.value {
            OverrideValue::At(path, text) => {
                self.sources.mark_parsed(source);
                Some(nest(path, Node::plain(text, whole), whole))
            }
            OverrideValue::Set(text) => {
                let Some((path, value)) = text.split_once('=').filter(|(path, _)| well_formed(path)) else {
                    let finding = Finding::error("", Some(whole), format!("{} expects PATH=VALUE", given.name));
                    self.findings.push(finding.help("for example: --set storage.max=16GiB"));
                    return None;
                };
                if let Some(second) = misread::second_assignment(value) {
                    let message = format!("{} does not set `{second:.60}`, which is part of a value", given.name);
                    let help =
                        "a comma does not separate settings; repeat --set, or write one per line in BULKHEAD_SET";
                    self.findings.push(Finding::warning("", None, message).help(help));
                }
                // Spaces in place of the path keep the value's column as it was typed.
                let padded = format!("{}{value}", " ".repeat(path.chars().count() + 1));
                let keys = Place { end_column: path.chars().count(), ..whole };
                let node = yaml_tree::parse_value(&padded, source, &mut self.size, &mut self.findings)
                    .map(|node| nest(path, node, keys));
                self.finish(node, source)
            }
        }
    }

    /// Fills in defaults that depend on the machine or on other settings. Each becomes a value of the lowest layer.
    fn fill_defaults(&mut self, tree: &mut Node) {
        let listeners = tree.entry("receive").and_then(|receive| receive.node.entry("otlp")).map(|otlp| &otlp.node);
        if let Some(otlp) = listeners.filter(|node| matches!(node.value, Value::Map(_))) {
            let named = otlp.entry("grpc").is_some() || otlp.entry("http").is_some();
            for (key, default_address) in [("grpc", "127.0.0.1:4317"), ("http", "127.0.0.1:4318")] {
                self.default(tree, &["receive", "otlp", key], if named { "off" } else { default_address }, "default");
            }
        }
        if tree.entry("probe").is_some_and(|probe| matches!(probe.node.value, Value::Map(_))) {
            let socket = match self.variable(SOCKET_VARIABLE) {
                Some(path) => (path, SOCKET_VARIABLE),
                None => (PROBE_SOCKET.to_owned(), "default"),
            };
            self.default(tree, &["probe", "socket"], &socket.0, socket.1);
        }
        for (kind, name) in series_defaults::needed(tree) {
            self.default(tree, &["send", kind, &name, "series"], "true", "no other destination takes series");
        }
        let mut of_clouds = azure_defaults::resolve(tree, &|name| self.variable(name));
        of_clouds.extend(crate::destination_kind::archive::defaults(tree, &|name| self.variable(name)));
        of_clouds.extend(crate::kafka::defaults(tree));
        for VariableDefault { path, value, variable } in &of_clouds {
            self.default(tree, &path.iter().map(String::as_str).collect::<Vec<_>>(), value, variable);
        }
        if !of_clouds.is_empty() {
            // One of these values may be a secret.
            hide_secrets(tree, Some(schema::root()), &mut self.sources);
        }
        let variable = |name: &str| self.variable(name);
        // Cluster members need unique names, and several may run on one Kubernetes node. Only one per node has a probe.
        let shared = tree.entry("cluster").is_some() && tree.entry("probe").is_none();
        let name = match variable("K8S_NODE_NAME").filter(|_| !shared) {
            Some(name) => (name, "K8S_NODE_NAME"),
            None => (self.environment.host_name().unwrap_or_else(|| "localhost".to_owned()), "host name"),
        };
        let state = variable("STATE_DIRECTORY")
            .and_then(|list| Some((list.split(':').next()?.to_owned(), "STATE_DIRECTORY")))
            .or_else(|| Some((format!("{}/bulkhead", variable("XDG_STATE_HOME")?), "XDG_STATE_HOME")))
            .or_else(|| Some((format!("{}/.local/state/bulkhead", variable("HOME")?), "HOME")));
        let budget = match self.environment.memory_limit().map(|limit| limit / 4) {
            Some(quarter) if quarter < BUDGET_BYTES_DEFAULT => (quarter, "a quarter of the memory limit"),
            _ => (BUDGET_BYTES_DEFAULT, "default"),
        };
        self.default(tree, &["node", "name"], &name.0, name.1);
        self.default(tree, &["memory", "budget"], &print_size(budget.0), budget.1);
        match state {
            Some((path, because)) => self.default(tree, &["storage", "path"], &path, because),
            None if tree.nearest("storage.path").is_some_and(|(_, exact)| exact) => {}
            None => {
                let message = "`storage.path` is not set, and neither is STATE_DIRECTORY, XDG_STATE_HOME or HOME";
                self.findings.push(Finding::error("storage.path", None, message).help("set it, or pass --storage DIR"));
                self.default(tree, &["storage", "path"], "unknown", "default");
            }
        }
    }

    fn default(&mut self, tree: &mut Node, path: &[&str], text: &str, because: &str) {
        let source = self.sources.add(Source::new(Layer::Default, because, text));
        self.sources.mark_parsed(source);
        let place = Place { source, line: 1, column: 0, end_line: 1, end_column: text.chars().count() };
        tree.put_if_absent(path, Node::plain(text, place));
    }

    fn validate(mut self, tree: Node) -> Result<Loaded, Findings> {
        let walked = walk(&tree, self.partial);
        self.findings.extend(walked.findings);
        let config: Config = match serde_json::from_value(walked.json) {
            Ok(config) => config,
            Err(error) => {
                // The schema and the type disagree. This is a bug, but it is reported as a finding instead of a panic.
                let finding = Finding::error("", None, format!("the configuration could not be read: {error}"));
                self.findings.push(finding.help("this is a bug; please report it and include the file"));
                return Err(Findings::new(self.findings, self.sources));
            }
        };
        let checked = check::check(config, &tree, &walked.invalid_paths, &self.sources);
        self.findings.extend(checked.findings);
        let findings = Findings::new(self.findings, self.sources.clone());
        if findings.errors() > 0 {
            return Err(findings);
        }
        Ok(Loaded { config: checked.config, findings, files: self.sources.files(), tree, sources: self.sources })
    }
}

fn is_about_used_variable(finding: &Finding, sources: &Sources) -> bool {
    let Some(name) = finding.message.strip_prefix(UNKNOWN_VARIABLE) else { return false };
    let reference = format!("${{{name}");
    (0..).map_while(|at| sources.get(at)).any(|source| source.text.contains(&reference))
}

fn is_misnamed_yaml(path: &Path) -> bool {
    let Some(extension) = path.extension() else { return false };
    extension != "yaml" && (extension.eq_ignore_ascii_case("yaml") || extension.eq_ignore_ascii_case("yml"))
}

fn well_formed(path: &str) -> bool {
    !path.is_empty() && path.split('.').all(|key| !key.is_empty() && !key.contains(char::is_whitespace))
}

/// Nests the value under the keys of a path.
fn nest(path: &str, node: Node, place: Place) -> Node {
    let wrap = |node: Node, key: &str| {
        let entry = Entry { key: key.to_owned(), key_place: place, node };
        Node { place, value: Value::Map(vec![entry]) }
    };
    path.rsplit('.').fold(node, wrap)
}
