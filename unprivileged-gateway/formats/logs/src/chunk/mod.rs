//! Chunks of log files in the WAL, each with its position ([`model::envelope::FileRef`]).
//!
//! Readers derive lines ([`split`], [`join`]), records ([`assemble`]), labels ([`FileLabels`]) and the [`otlp`] form.
//!
//! If Kubernetes would not allow the names in the path of a pod's file, the label `invalid` shows the path in hex.

pub mod assemble;
pub mod join;
pub mod otlp;
pub mod split;

use crate::cri::Stream;
use crate::file::{APP, HOST, LogFileInfo, Pairs, RUNTIME};
use crate::record::Line;
use model::envelope::FileRef;
use model::file_roots::PODS;
use model::hex;
use std::collections::BTreeMap;

/// The maximum number of path bytes in the label `invalid`. Each takes two hex digits.
const INVALID_BYTES_MAX: usize = 512;

/// Configures the labels of lines from files. The output depends only on this and on the records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileLabels {
    /// The built-in labels that containers' lines get, as in `logs.pods.labels`. An empty list means all of them.
    pub pods: Vec<String>,
    /// The configured labels of each file source, by source name.
    pub files: BTreeMap<String, BTreeMap<String, String>>,
    /// See [`FileLabels::for_conditions`].
    pub has_all_pod_labels: bool,
}

impl FileLabels {
    /// Returns the settings for conditions, which can match every label of a file, even one that its streams omit.
    pub fn for_conditions(&self) -> FileLabels {
        FileLabels { has_all_pod_labels: true, ..self.clone() }
    }

    /// Writes the settings that apply to a file into its reference, for a gateway that does not have them. Those of the
    /// gateway that has read the file take precedence. Returns whether the reference has changed.
    pub fn attach(&self, file: &mut FileRef) -> bool {
        if file.root == PODS {
            let is_new = file.pod_labels.is_empty() && !self.pods.is_empty();
            if is_new {
                file.pod_labels.clone_from(&self.pods);
            }
            return is_new;
        }

        let before = file.source_labels.len();
        for (name, value) in self.files.get(&file.root).into_iter().flatten() {
            if file.source_labels.iter().all(|(own, _)| own != name) {
                file.source_labels.push((name.clone(), value.clone()));
            }
        }
        file.source_labels.len() > before
    }

    /// Returns the labels of a plain file's source. Those that came with the file override this gateway's.
    fn configured<'a>(&'a self, source: &'a LogFileInfo) -> BTreeMap<&'a str, &'a str> {
        let here = self.files.get(&source.root).into_iter().flatten();
        let attached = source.source_labels.iter().map(|(name, value)| (name, value));
        here.chain(attached).map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// Returns the stream labels and the structured metadata that all lines of the stream share. No value is empty.
    pub fn of(&self, source: &LogFileInfo, stream: Option<Stream>) -> (Pairs, Pairs) {
        let mut labels = Pairs::new();
        let mut metadata = Pairs::new();
        if source.is_pods() {
            self.pod(source, stream, &mut labels);
            metadata.push(("filename".into(), source.path.clone()));
        } else {
            if source.is_docker() {
                metadata.push(("filename".into(), source.path.clone()));
            } else if source.is_file() {
                self.file(source, &mut labels);
            }
            labels.extend(stream.map(|stream| ("stream".to_owned(), stream.name().to_owned())));
        }
        let used = |name: &str| [&APP[..], &HOST[..], &RUNTIME[..]].iter().any(|names| names.contains(&name));
        metadata.extend(source.enrichment.iter().filter(|(name, value)| !used(name) && !value.is_empty()).cloned());
        overwrite(&mut labels, &mut metadata, source.written.iter().map(|(name, value)| (&**name, &**value)));
        (labels, metadata)
    }

    /// Returns the same as [`FileLabels::of`], with the labels of the line itself.
    pub fn of_line(&self, line: &Line<'_>) -> (Pairs, Pairs) {
        let (mut labels, mut metadata) = self.of(&line.source, line.stream);
        overwrite(&mut labels, &mut metadata, line.labels.iter());
        (labels, metadata)
    }

    fn pod(&self, source: &LogFileInfo, stream: Option<Stream>, labels: &mut Pairs) {
        let chosen = if source.pod_labels.is_empty() { &self.pods } else { &source.pod_labels };
        let mut add = |name: &str, value: Option<&str>| {
            let wanted = self.has_all_pod_labels || chosen.is_empty() || chosen.iter().any(|label| label == name);
            if let Some(value) = value.filter(|_| wanted) {
                labels.push((name.to_owned(), value.to_owned()));
            }
        };
        if let Some(pod) = &source.pod {
            add("namespace", Some(&pod.namespace));
            add("pod", Some(&pod.pod));
            add("container", Some(&pod.container));
            add("job", Some(&format!("{}/{}", pod.namespace, pod.container)));
        }
        add("app", source.enrichment_value(&APP));
        add("stream", stream.map(Stream::name));
        add("container_runtime", source.enrichment_value(&RUNTIME));
        if source.pod.is_none() {
            labels.push(("invalid".into(), shown_invalid_path(&source.path)));
        }
    }

    fn file(&self, source: &LogFileInfo, labels: &mut Pairs) {
        let configured = self.configured(source);
        if !configured.contains_key("job") {
            labels.push(("job".into(), source.root.clone()));
        }
        labels.push(("filename".into(), source.path.clone()));
        labels.extend(source.enrichment_value(&HOST).map(|host| ("hostname".to_owned(), host.to_owned())));
        for (name, value) in configured.into_iter().filter(|(_, value)| !value.is_empty()) {
            labels.retain(|(existing, _)| existing != name);
            labels.push((name.to_owned(), value.to_owned()));
        }
        labels.retain(|(_, value)| !value.is_empty());
    }
}

/// Sets labels, which replace labels and metadata of the same name. An empty value only removes them.
fn overwrite<'a>(labels: &mut Pairs, metadata: &mut Pairs, written: impl Iterator<Item = (&'a str, &'a str)>) {
    for (name, value) in written {
        labels.retain(|(existing, _)| existing != name);
        metadata.retain(|(existing, _)| existing != name);
        if !value.is_empty() {
            labels.push((name.to_owned(), value.to_owned()));
        }
    }
}

/// Returns the start of a path in hex.
fn shown_invalid_path(path: &str) -> String {
    hex::encode(&path.as_bytes()[..path.len().min(INVALID_BYTES_MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::PodLogPath;
    use model::file_roots::{DOCKER, source_name};
    use proptest::prelude::*;

    const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";

    fn file(root: &str, path: &str) -> FileRef {
        FileRef { root: root.into(), path: path.into(), ..FileRef::default() }
    }

    fn labels(root: &str, path: &str, enrichment: &[(&str, &str)]) -> String {
        let enrichment: Pairs = enrichment.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        let source = LogFileInfo::new(&file(root, path), &enrichment);
        let config = BTreeMap::from([("job".to_owned(), "syslog".to_owned()), ("env".to_owned(), "prod".to_owned())]);
        let files = BTreeMap::from([("sys".to_owned(), config)]);
        let (mut labels, metadata) =
            FileLabels { files, ..FileLabels::default() }.of(&source, (root == PODS).then_some(Stream::Stderr));
        labels.sort();
        let text = |pairs: Pairs| pairs.iter().map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>().join(" ");
        format!("{} | {}", text(labels), text(metadata))
    }

    #[test]
    fn labels_of_a_pod_come_from_its_path() {
        let path = format!("shop_cart-7d9f.v2_{UID}/web/3.log.20260101-101010");
        let enrichment =
            [("app", "cart"), ("container_runtime", "containerd"), ("k8s.node.name", "n1"), ("host.name", "h")];
        assert_eq!(
            labels(PODS, &path, &enrichment),
            format!(
                "app=cart container=web container_runtime=containerd job=shop/web namespace=shop pod=cart-7d9f.v2 \
                 stream=stderr | filename={path} k8s.node.name=n1"
            )
        );
        let pod = PodLogPath::parse(&path).unwrap();
        assert_eq!((pod.restart, &pod.uid[..]), (3, UID));
    }

    #[test]
    fn api_name_of_a_static_pod_overrides_its_directory_name() {
        let enrichment = [("k8s.pod.uid", UID), ("k8s.pod.name", "etcd-n1")].map(|(n, v)| (n.to_owned(), v.to_owned()));
        let source =
            LogFileInfo::new(&file(PODS, "kube-system_etcd_0123456789abcdef0123456789abcdef/etcd/0.log"), &enrichment);
        let pod = source.pod.unwrap();
        assert_eq!((&pod.pod[..], &pod.uid[..]), ("etcd-n1", UID));
        assert_eq!(source.enrichment, []);
    }

    #[test]
    fn labels_of_a_file_are_its_job_its_name_and_the_host() {
        assert_eq!(
            labels("sys", "/var/log/syslog", &[("host.name", "h1")]),
            "env=prod filename=/var/log/syslog hostname=h1 job=syslog | "
        );
        assert_eq!(labels("other", "/x", &[]), "filename=/x job=other | ");
    }

    #[test]
    fn a_docker_container_has_only_its_stored_labels_and_one_key_for_all_its_files() {
        let live = FileRef { labels: vec![("container".into(), "web".into())], ..file(DOCKER, "/d/4f/4f-json.log") };
        let source = LogFileInfo::new(&live, &[("host.name".into(), "h1".into())]);
        let (labels, metadata) = FileLabels::default().of(&source, Some(Stream::Stdout));
        assert_eq!(labels, [("stream".into(), "stdout".into()), ("container".into(), "web".to_owned())]);
        assert_eq!((metadata, source.service()), (vec![("filename".into(), live.path.clone())], Some("web")));
        assert_eq!(source.key(&FileRef { id: [1; 16], ..file(DOCKER, "/d/4f/4f-json.log.1") }), source.key(&live));
        assert_eq!([source_name(DOCKER), source_name("docker")], ["docker", "files/docker"]);
    }

    #[test]
    fn chosen_labels_are_the_only_ones() {
        let enrichment =
            [("app", "cart"), ("container_runtime", "containerd")].map(|(n, v)| (n.to_owned(), v.to_owned()));
        let source = LogFileInfo::new(&file(PODS, &format!("a_b_{UID}/c/0.log")), &enrichment);
        let chosen = FileLabels { pods: vec!["namespace".into(), "stream".into()], ..FileLabels::default() };
        let (labels, _) = chosen.of(&source, Some(Stream::Stdout));
        assert_eq!(labels, [("namespace".into(), "a".into()), ("stream".into(), "stdout".to_owned())]);
    }

    #[test]
    fn attached_settings_give_another_gateway_the_same_labels() {
        let configured = |pairs: &[(&str, &str)]| {
            let labels = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            BTreeMap::from([("app".to_owned(), labels.collect())])
        };
        let files = configured(&[("job", "tills"), ("site", "north")]);
        let edge = FileLabels { pods: vec!["pod".into()], files, ..FileLabels::default() };
        let forwarded = |mut file: FileRef| {
            assert!(edge.attach(&mut file) && !edge.attach(&mut file));
            LogFileInfo::new(&LogFileInfo::new(&file, &[]).to_reference().0, &[])
        };
        let (plain, of_pod) = (file("app", "/x"), file(PODS, &format!("a_b_{UID}/c/0.log")));

        for file in [&plain, &of_pod] {
            let direct = edge.of(&LogFileInfo::new(file, &[]), None);
            assert_eq!(FileLabels::default().of(&forwarded(file.clone()), None), direct);
        }
        assert_eq!(FileLabels::default().for_conditions().of(&forwarded(of_pod), None).0.len(), 4);

        let core = FileLabels { files: configured(&[("site", "core"), ("env", "prod")]), ..FileLabels::default() };
        let values: Vec<String> = core.of(&forwarded(plain), None).0.into_iter().map(|(_, value)| value).collect();
        assert_eq!(values, ["/x", "prod", "tills", "north"]);
    }

    #[test]
    fn invalid_kubernetes_names_become_hex_in_the_invalid_label() {
        let long = "a".repeat(64);
        let names = [
            format!("../../etc_b_{UID}/c/0.log"),
            format!("A_b_{UID}/c/0.log"),
            format!("a_b\"}}_{UID}/c/0.log"),
            format!("a_b\n_{UID}/c/0.log"),
            format!("a_b_{UID}/c\\xff/0.log"),
            format!("a_b_{UID}/{long}/0.log"),
            format!("{long}_b_{UID}/c/0.log"),
            format!("a_-b_{UID}/c/0.log"),
            format!("a_b._{UID}/c/0.log"),
            format!("a_b_{UID}/c/.log"),
            format!("a_b_{UID}/c/0.logx"),
            format!("a_b_{UID}/c/99999999999.log"),
            "a_b_short/c/0.log".into(),
            "0.log".into(),
            String::new(),
        ];
        for path in names {
            assert_eq!(PodLogPath::parse(&path), None, "{path}");
            let shown = labels(PODS, &path, &[]);
            assert!(shown.starts_with(&format!("invalid={} stream=stderr", shown_invalid_path(&path))), "{shown}");
        }
    }

    #[test]
    fn directory_name_is_split_at_the_last_two_underscores() {
        assert_eq!(
            PodLogPath::parse(&format!("a_b_c_{UID}/d/0.log")),
            None,
            "the namespace would contain an underscore"
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2048))]

        #[test]
        #[ignore = "slow"]
        fn any_path_yields_only_valid_labels(path in ".{0,300}", root in "(pods|sys|.{0,9})") {
            let source = LogFileInfo::new(&file(&root, &path), &[]);
            let (labels, _) = FileLabels::default().of(&source, None);
            prop_assert!(root != PODS || !labels.is_empty());
            if source.is_pods() {
                for (name, value) in &labels {
                    prop_assert!(value.len() <= 1024, "{name}");
                    prop_assert!(
                        value.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-./".contains(&b))
                    );
                }
            }
        }

        #[test]
        #[ignore = "slow"]
        fn a_path_that_kubernetes_writes_is_read_back(
            namespace in "[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?",
            pod in "[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?(\\.[a-z0-9]{1,9})?",
            container in "[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?",
            uid in "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|[0-9a-f]{32}",
            restart in 0_u32..,
            rotated in prop::sample::select(vec!["", ".20260101-101010", ".20260101-101010.gz"]),
        ) {
            let path = format!("{namespace}_{pod}_{uid}/{container}/{restart}.log{rotated}");
            prop_assert_eq!(PodLogPath::parse(&path), Some(PodLogPath { namespace, pod, uid, container, restart }));
        }
    }
}
