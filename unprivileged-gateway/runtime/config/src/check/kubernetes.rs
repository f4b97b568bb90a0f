//! Validates the access to the Kubernetes API, and the sections of `scrape` that need it.

use super::scrape::rules;
use super::scrape::{INTERVAL_MAX, INTERVAL_MIN};
use crate::checker::Checker;
use crate::checker::names::namespaces;
use crate::yaml_tree::join;
use crate::{Config, LabelSelector};
use model::names::Names;
use std::time::Duration;

const WAIT_FOR_PODS_MAX: Duration = Duration::from_secs(30 * 86_400);

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    if let Some(kubernetes) = &config.kubernetes {
        if let Err(help) = kubernetes.api() {
            checker.error("kubernetes.api", "`kubernetes.api` is invalid".to_owned(), help);
        }
        if kubernetes.api != "auto" && kubernetes.kubeconfig.is_some() {
            let message = "`kubernetes.kubeconfig` cannot be used unless `kubernetes.api` is `auto`".to_owned();
            checker.error("kubernetes.kubeconfig", message, "remove one of them");
        }
        namespaces(checker, "kubernetes.namespaces", &kubernetes.namespaces);
    }
    let Some(scrape) = &config.scrape else { return };
    for (path, monitors) in scrape.operator_sections() {
        checker.within(&join(path, "interval"), monitors.interval, INTERVAL_MIN, INTERVAL_MAX);
        namespaces(checker, &join(path, "namespaces"), &monitors.namespaces);
        namespaces(checker, &join(path, "trusted_namespaces"), &monitors.trusted_namespaces);
        if let Err(why) = LabelSelector::parse(&monitors.selector) {
            checker.error(&join(path, "selector"), format!("`{path}.selector` is invalid: {why}"), LabelSelector::HELP);
        }
    }
    if let Some(pods) = &scrape.annotated_pods {
        checker.within("scrape.annotated_pods.interval", pods.interval, INTERVAL_MIN, INTERVAL_MAX);
        let allows_utf8 = pods.names == Names::Utf8;
        rules(checker, "scrape.annotated_pods.relabel", &pods.relabel, allows_utf8);
        rules(checker, "scrape.annotated_pods.metric_relabel", &pods.metric_relabel, allows_utf8);
    }
    if let Some(kubernetes) = &config.kubernetes {
        checker.within("kubernetes.wait_for_pods", kubernetes.wait_for_pods, Duration::ZERO, WAIT_FOR_PODS_MAX);
    }
    if config.kubernetes.is_none() && !checker.is_tainted("kubernetes") {
        for path in scrape.kubernetes_sections() {
            let message = format!("`{path}` requires the Kubernetes API, but there is no `kubernetes` section");
            checker.warning(path, message, "add `kubernetes: {}`, or remove this section");
        }
    }
}
