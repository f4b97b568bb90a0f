//! Makes the labels of a container of Docker or Podman from the description that the probe announces with its file.
//!
//! Only the resulting labels and the container's ID are stored. A container without a description has its short ID as
//! its name, and no rule drops it, because the rules would decide without the fields that they are about.

use ipc::{Container, ContainerDetails};
use metrics::relabel::RuleError;
use process::Pairs;
use process::source_labels::SourceLabels;
use store::enrich::lines::FileMetadata;

/// The name under which the lines of dropped containers are counted.
pub(super) const RULE: &str = "logs.docker.relabel";
/// The length of an ID as `docker ps` shows it.
const SHORT_ID_CHARS: usize = 12;

/// The compiled labels of `logs.docker`.
#[derive(Clone, Debug)]
pub struct ContainerRules {
    labels: SourceLabels,
}

/// What is stored with the records of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ContainerLabels {
    pub(super) metadata: FileMetadata,
    pub(super) is_dropped: bool,
}

impl ContainerRules {
    pub fn new(docker: &config::Docker) -> Result<ContainerRules, RuleError> {
        Ok(ContainerRules { labels: docker.label_keys().compile("__meta_docker_container_")? })
    }

    /// Returns the rules with the default labels of a probe on this host.
    pub(super) fn on_host(&self, host: &str) -> ContainerRules {
        let mut labels = self.labels.clone();
        labels.fixed.splice(..0, [("job".into(), "docker".into()), ("hostname".into(), host.into())]);
        ContainerRules { labels }
    }

    pub(super) fn of(&self, container: &Container) -> ContainerLabels {
        let details = serde_json::from_str::<ContainerDetails>(&container.details).ok();
        let is_described = details.is_some();
        let ContainerDetails { mut name, image, labels } = details.unwrap_or_default();
        if name.is_empty() {
            name = container.id.chars().take(SHORT_ID_CHARS).collect();
        }

        let field = |name: &str| format!("label_{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        let own: Pairs = labels.into_iter().map(|(name, value)| (field(&name), value)).collect();
        // The name is listed twice: `field_labels` reads the first, and `relabel` the last, which has Docker's slash.
        let with_slash = format!("/{name}");
        let mut fields = vec![("id", &container.id[..]), ("name", &name), ("name", &with_slash), ("image", &image)];
        fields.extend(own.iter().map(|(name, value)| (name.as_str(), value.as_str())));

        let labels = match self.labels.of(&fields) {
            None if !is_described => SourceLabels { rules: Default::default(), ..self.labels.clone() }.of(&fields),
            labels => labels,
        };
        let enrichment = vec![("container.id".to_owned(), container.id.clone())];
        let is_dropped = labels.is_none();
        ContainerLabels { metadata: FileMetadata { enrichment, labels: labels.unwrap_or_default() }, is_dropped }
    }
}

impl ContainerLabels {
    /// Returns the number of bytes in all names and values.
    pub(super) fn size(&self) -> usize {
        let FileMetadata { enrichment, labels } = &self.metadata;
        enrichment.iter().chain(labels).map(|(name, value)| name.len() + value.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const WEB: &str = r#"{"name":"web-1","image":"shop:1","labels":{"com.docker.compose.service":"web","a":"b"}}"#;

    fn shown(settings: serde_json::Value, details: &str) -> String {
        let rules = ContainerRules::new(&serde_json::from_value(settings).expect("the settings are valid"));
        let container = Container { id: "0123456789abcdef".into(), details: details.into() };
        let found = rules.expect("the rules are valid").on_host("h1").of(&container);
        let labels = found.metadata.labels.iter().map(|(name, value)| format!("{name}={value}"));
        if found.is_dropped { "dropped".into() } else { labels.collect::<Vec<_>>().join(" ") }
    }

    #[test]
    fn the_default_labels_have_the_name_without_a_slash_and_the_rules_see_it_with_one() {
        assert_eq!(shown(json!({}), WEB), "compose_service=web container=web-1 hostname=h1 image=shop:1 job=docker");
        let rule = json!({ "source_labels": ["__meta_docker_container_name"], "regex": "/(.+)", "target_label": "c" });
        let settings = json!({ "labels": { "hostname": "", "job": "x" }, "field_labels": {}, "relabel": [rule] });
        assert_eq!(shown(settings, WEB), "c=web-1 job=x");
    }

    #[test]
    fn a_rule_drops_only_a_container_whose_description_is_known() {
        let label = "__meta_docker_container_label_logging";
        let settings = json!({ "relabel": [{ "source_labels": [label], "regex": "yes", "action": "keep" }] });
        assert_eq!(shown(settings.clone(), WEB), "dropped");
        for details in ["", "{", "[1]"] {
            assert_eq!(shown(settings.clone(), details), "container=0123456789ab hostname=h1 job=docker");
        }
    }
}
