//! Validates `kubernetes.metadata` and `kubernetes.attributes`.

use crate::checker::Checker;
use crate::{Config, Kubernetes, PodMetadata};
use model::metric_names::label;
use model::pod_metadata::{APP_ATTRIBUTE, BUILT_IN, MetadataSource, RULES_MAX, is_key, known_attributes};

const PATH: &str = "kubernetes.metadata";
const NAME_BYTES_MAX: usize = 128;
/// These labels identify the origin of a record or the bucket of a sample, so no rule may write them.
const RESERVED: [&str; 8] =
    ["namespace", "pod", "container", "instance", "k8s.pod.ip", "container.id", "le", "quantile"];

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let Some(Kubernetes { metadata, attributes, api, .. }) = &config.kubernetes else { return };
    for (key, target, names) in attributes.by_target() {
        for (at, name) in names.into_iter().flatten().enumerate() {
            let path = format!("kubernetes.attributes.{key}.{at}");
            if !known_attributes().any(|known| known == name) {
                let help =
                    "docs/guides/kubernetes.md lists the names; `kubernetes.metadata` adds labels and annotations";
                checker.error(&path, format!("the gateway cannot add the attribute `{name}`"), help);
            } else if metadata.iter().any(|entry| entry.name == *name && entry.to.contains(&target))
                && name != APP_ATTRIBUTE
            {
                checker.error(&path, format!("`{PATH}` also adds `{name}`"), "remove one of the two");
            }
        }
    }

    if metadata.len() > RULES_MAX {
        let message = format!("`{PATH}` has {} entries; the maximum is {RULES_MAX}", metadata.len());
        checker.error(PATH, message, "keep only the values that your queries filter by");
    }
    if !metadata.is_empty() && api == "off" {
        let message = format!("`{PATH}` has no effect, because `kubernetes.api` is `off`");
        checker.warning(PATH, message, "remove one of the two");
    }
    for (at, entry) in metadata.iter().enumerate() {
        let path = format!("{PATH}.{at}");
        check_name(entry, &metadata[..at], &format!("{path}.name"), checker);
        if entry.from.is_empty() {
            let path = format!("{path}.from");
            checker.error(&path, format!("`{path}` is empty"), "add a source, such as `pod.label.team`");
        }
        for (at, source) in entry.from.iter().enumerate() {
            if let Err(error) = source.parse::<MetadataSource>() {
                let message = format!("`{source}` is not a valid source of pod metadata");
                checker.error(&format!("{path}.from.{at}"), message, error.to_string());
            }
        }
        if entry.to.is_empty() {
            let path = format!("{path}.to");
            checker.error(&path, format!("`{path}` is empty"), "remove `to` to add the value to all records");
        }
    }
}

fn check_name(entry: &PodMetadata, earlier: &[PodMetadata], path: &str, checker: &mut Checker<'_>) {
    let name = &entry.name;
    let as_label = label(name);
    let mut reserved = RESERVED.into_iter().chain(BUILT_IN).filter(|reserved| *reserved != APP_ATTRIBUTE);
    let collides =
        |other: &&PodMetadata| label(&other.name) == as_label && other.to.iter().any(|to| entry.to.contains(to));
    if !is_key(name) || !name.starts_with(|c: char| c.is_ascii_alphabetic()) || name.len() > NAME_BYTES_MAX {
        let help = format!("begin with a letter, and use at most {NAME_BYTES_MAX} letters, digits and `_ . - /`");
        checker.error(path, format!("`{name}` is not a valid label or attribute name"), help);
    } else if reserved.any(|reserved| label(reserved) == as_label) {
        let message = format!("`{name}` is reserved, because it identifies a pod or a series");
        checker.error(path, message, "choose another name; docs/guides/kubernetes.md lists what every record gets");
    } else if let Some(other) = earlier.iter().find(collides) {
        let message = format!("`{name}` and the earlier entry `{}` both write the label `{as_label}`", other.name);
        checker.error(path, message, "list all sources in one entry, or give the entries different values of `to`");
    }
}
