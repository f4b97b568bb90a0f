//! Describes the log file that a record comes from.
//!
//! A pod's names are parsed from its directory name, from the right. A path with a name that Kubernetes would not allow
//! belongs to no pod.

use model::envelope::FileRef;
use model::file_roots::{DOCKER, PODS};
use model::hex;

/// Kubernetes limits namespace and container names to a DNS label, and pod names to a DNS subdomain.
const LABEL_BYTES_MAX: usize = 63;
const SUBDOMAIN_BYTES_MAX: usize = 253;

/// The identity of a container, parsed from the path of its log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodLogPath {
    pub namespace: String,
    pub pod: String,
    /// The UID of the API object, or the hash of the manifest for a static pod.
    pub uid: String,
    pub container: String,
    /// The container's restart count.
    pub restart: u32,
}

impl PodLogPath {
    /// Parses `<namespace>_<pod>_<uid>/<container>/<restart>.log`, with an optional rotation suffix.
    pub fn parse(path: &str) -> Option<PodLogPath> {
        let (rest, file) = path.rsplit_once('/')?;
        let (directory, container) = rest.rsplit_once('/')?;
        let (rest, uid) = directory.rsplit_once('_')?;
        let (namespace, pod) = rest.rsplit_once('_')?;
        let restart = base_name(file)?.strip_suffix(LOG_SUFFIX)?.parse().ok()?;
        if !(is_label(namespace) && is_subdomain(pod) && is_uid(uid) && is_label(container)) {
            return None;
        }
        let [namespace, pod, uid, container] = [namespace, pod, uid, container].map(str::to_owned);
        Some(PodLogPath { namespace, pod, uid, container, restart })
    }
}

const LOG_SUFFIX: &str = ".log";

fn base_name(file: &str) -> Option<&str> {
    file.get(..ipc::container_log_base(file.as_bytes())?.len())
}

/// Whether `name` is an RFC 1123 label: lower-case letters, digits and `-`, with no `-` at either end.
fn is_label(name: &str) -> bool {
    name.len() <= LABEL_BYTES_MAX && is_part(name)
}

fn is_subdomain(name: &str) -> bool {
    name.len() <= SUBDOMAIN_BYTES_MAX && name.split('.').all(is_part)
}

/// Checks a label without limiting its length, because only the whole pod name is limited.
fn is_part(part: &str) -> bool {
    !part.is_empty()
        && !part.starts_with('-')
        && !part.ends_with('-')
        && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

/// Whether `uid` is a UUID or the hash of a static pod's manifest.
fn is_uid(uid: &str) -> bool {
    (32..=36).contains(&uid.len()) && uid.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-')
}

/// The metadata of a log file that its lines need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFileInfo {
    pub root: String,
    pub path: String,
    pub id: [u8; 16],
    pub generation: u32,
    /// `None` if the file is outside the pods' root, or if its path does not have the runtime's format.
    pub pod: Option<PodLogPath>,
    /// The enrichment that was known when the chunk was received.
    pub enrichment: Vec<(String, String)>,
    /// Labels from `kubernetes.metadata` and `process`: see [`FileRef::labels`].
    pub written: Vec<(String, String)>,
    /// The settings of the gateway that has forwarded the file: see [`FileRef::source_labels`].
    pub source_labels: Pairs,
    pub pod_labels: Vec<String>,
}

impl LogFileInfo {
    pub fn new(file: &FileRef, enrichment: &[(String, String)]) -> LogFileInfo {
        let mut pod = if file.root == PODS { PodLogPath::parse(&file.path) } else { None };
        let mut enrichment = enrichment.to_vec();
        if let Some(pod) = &mut pod {
            // The kubelet names a static pod's directory before the pod exists in the API.
            enrichment.retain_mut(|(name, value)| {
                let field = match name.as_str() {
                    POD_NAME => &mut pod.pod,
                    POD_UID => &mut pod.uid,
                    _ => return true,
                };
                *field = std::mem::take(value);
                false
            });
        }

        LogFileInfo {
            root: file.root.clone(),
            path: file.path.clone(),
            id: file.id,
            generation: file.generation,
            pod,
            enrichment,
            written: file.labels.clone(),
            source_labels: file.source_labels.clone(),
            pod_labels: file.pod_labels.clone(),
        }
    }

    /// Whether its lines are a container runtime's records.
    pub fn is_pods(&self) -> bool {
        self.root == PODS
    }

    /// Whether the file belongs to a container on a plain host. All its labels are stored with the records.
    pub fn is_docker(&self) -> bool {
        self.root == DOCKER
    }

    /// Whether the records come from a file. The others have only the labels that are stored with them.
    pub fn is_file(&self) -> bool {
        !self.root.is_empty()
    }

    /// Returns the value of a label that is stored with the records.
    pub fn written_label(&self, name: &str) -> Option<&str> {
        self.written.iter().find(|(found, value)| found == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// Returns the reference and the enrichment from which [`LogFileInfo::new`] builds this value again.
    pub fn to_reference(&self) -> (FileRef, Pairs) {
        let LogFileInfo { root, path, id, generation, pod, mut enrichment, written, source_labels, pod_labels } =
            self.clone();
        enrichment.extend(pod.into_iter().flat_map(|pod| [(POD_NAME.into(), pod.pod), (POD_UID.into(), pod.uid)]));
        let file = FileRef { root, path, id, generation, source_labels, pod_labels, ..FileRef::default() };
        (FileRef { labels: written, ..file }, enrichment)
    }

    /// Whether `file` is the same file in the same generation.
    pub fn is(&self, file: &FileRef) -> bool {
        self.id == file.id && self.generation == file.generation
    }

    pub(crate) fn enrichment_value(&self, names: &[&str]) -> Option<&str> {
        let found =
            self.enrichment.iter().rev().find(|(name, value)| names.contains(&name.as_str()) && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the service that wrote the records. For a pod it is the app label, or else the container name.
    pub fn service(&self) -> Option<&str> {
        if !self.is_file() || self.is_docker() {
            return SERVICE_LABELS.into_iter().find_map(|name| self.written_label(name));
        }
        self.enrichment_value(&APP).or_else(|| self.pod.as_ref().map(|pod| pod.container.as_str()))
    }

    /// Returns the key under which lines are joined. The successive files of a container share one key.
    pub fn key(&self, file: &FileRef) -> String {
        let base = file.path.rsplit_once('/').and_then(|(directory, name)| match self.pod {
            Some(_) => Some(format!("{directory}/{}", base_name(name)?)),
            None => self.is_docker().then(|| directory.to_owned()),
        });
        base.unwrap_or_else(|| format!("{}:{}", file.root, hex::encode(file.id)))
    }
}

/// Enrichment keys for a pod's name and UID in the API, where they differ from its directory name.
pub const POD_NAME: &str = "k8s.pod.name";
pub const POD_UID: &str = "k8s.pod.uid";

/// Enrichment keys for the application, the host and the runtime.
pub(crate) const APP: [&str; 2] = ["app", "k8s.pod.label.app.kubernetes.io/name"];
pub(crate) const HOST: [&str; 2] = ["host.name", "hostname"];
pub(crate) const RUNTIME: [&str; 1] = ["container_runtime"];

/// The labels that name the service of records whose labels are all stored, in order of preference.
const SERVICE_LABELS: [&str; 6] = ["service_name", "service", "app", "application", "container", "job"];

pub type Pairs = Vec<(String, String)>;
