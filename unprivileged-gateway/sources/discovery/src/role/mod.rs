//! Discovers nodes, pods, services, endpoints and ingresses, with the same targets and meta labels as Prometheus 3.
//!
//! A [`RoleQuery`] selects the objects, and each role's file turns them into targets. A target holds its
//! objects and writes its labels only on demand. Label selectors are applied here, so that jobs share their watches;
//! field selectors are applied by the API server.

pub(crate) mod attached;
pub(crate) mod endpoints;
mod ingress;
mod node;
pub(crate) mod pod;
mod recorded;
mod service;
#[cfg(test)]
mod tests;

use crate::discovered::Source;
use crate::job::Emptiness;
use crate::job_template::JobTemplate;
use crate::object_cache::Resource;
use crate::object_cache::{Caches, Cluster};
use crate::objects::PodOwner;
use crate::provider::{Inputs, Needs, Provider};
use crate::relabel_cache::{Identified, Identity, RelabelCache, address_of};
use crate::{Job, Jobs};
use attached::Attached;
use config::{AttachMetadata, LabelSelector, Role, RoleObjects, RoleSelector};
use model::labels::{Labels, LabelsBuilder};
use pods::object::{Meta, Pod};
use std::sync::Arc;

/// Selects the objects of one role, like one entry of Prometheus' `kubernetes_sd_configs`.
#[derive(Clone, Debug)]
pub(crate) struct RoleQuery {
    role: Role,
    /// An empty list means all.
    namespaces: Vec<String>,
    /// The label selector and the field selector for each role that has them.
    selectors: Vec<(Role, LabelSelector, String)>,
    attach: AttachMetadata,
}

impl RoleQuery {
    /// `own_namespace` adds the gateway's namespace to `namespaces`. The error is for users.
    pub(crate) fn new(
        role: Role,
        namespaces: &[String],
        own_namespace: bool,
        selectors: &[RoleSelector],
        attach: AttachMetadata,
    ) -> Result<RoleQuery, String> {
        if let Some((_, message, help)) = role.selector_errors(selectors).pop() {
            return Err(format!("`selectors`: {message}; {help}"));
        }
        let mut namespaces = if role == Role::Node { Vec::new() } else { namespaces.to_vec() };
        if own_namespace && role != Role::Node {
            let own = crate::own_namespace::read();
            namespaces.push(
                own.ok_or("cannot determine the gateway's namespace; set the environment variable POD_NAMESPACE")?,
            );
        }
        let parsed = |one: &RoleSelector| Ok((one.role, LabelSelector::parse(&one.label)?, one.field.clone()));
        let selectors = selectors.iter().map(parsed).collect::<Result<_, String>>()?;
        Ok(RoleQuery { role, namespaces, selectors, attach })
    }

    pub(crate) fn of_objects(job: &RoleObjects) -> Result<RoleQuery, String> {
        RoleQuery::new(job.role, &job.namespaces, job.own_namespace, &job.selectors, job.attach_metadata)
    }

    fn selector(&self, role: Role) -> Option<&(Role, LabelSelector, String)> {
        self.selectors.iter().find(|(of, ..)| *of == role)
    }

    fn fields(&self, role: Role) -> &str {
        self.selector(role).map_or("", |(.., fields)| fields)
    }

    /// Returns the kinds that the targets are built from, each with its field selector.
    fn resources(&self) -> Vec<(Resource, &str)> {
        let selected = |resource, role| (resource, self.fields(role));
        let pods = selected(Resource::Pods, Role::Pod);
        let services = selected(Resource::Services, Role::Service);
        let nodes = selected(Resource::Nodes, Role::Node);
        let mut resources = match self.role {
            Role::Node => return vec![nodes],
            Role::Pod => vec![pods],
            Role::Service => vec![services],
            Role::Endpoints => vec![selected(Resource::Endpoints, self.role), services, pods],
            Role::EndpointSlice => vec![selected(Resource::EndpointSlices, self.role), services, pods],
            Role::Ingress => vec![selected(Resource::Ingresses, self.role)],
        };
        let has_pods = resources.contains(&pods);
        let attached = [
            (self.attach.namespace, (Resource::Namespaces, "")),
            (has_pods && self.attach.node, nodes),
            (has_pods && self.attach.deployment, (Resource::ReplicaSets, "")),
            (has_pods && self.attach.cronjob, (Resource::Jobs, "")),
        ];
        resources.extend(attached.into_iter().filter_map(|(is_wanted, resource)| is_wanted.then_some(resource)));
        resources
    }

    pub(crate) fn add_needs(&self, needs: &mut Needs) {
        for (resource, fields) in self.resources() {
            needs.watch(resource, &self.namespaces, fields);
        }
    }

    /// Returns why targets or labels may be missing, if the server refuses one of the watches.
    pub(crate) fn refusal(&self, caches: &Caches) -> Option<String> {
        let mut resources = self.resources().into_iter();
        resources.find_map(|(resource, fields)| caches.selected(fields).refusal(resource, &self.namespaces))
    }

    pub(crate) fn targets(&self, caches: &Caches) -> Vec<Found> {
        fn all<T>(targets: Vec<T>, wrap: fn(T) -> Found) -> Vec<Found> {
            targets.into_iter().map(wrap).collect()
        }
        let by_role = Role::ALL
            .map(|role| (caches.selected(self.fields(role)), self.selector(role).map(|(_, labels, _)| labels)));
        let view = View { whole: caches.whole(), by_role, attach: self.attach };
        let namespaces = &self.namespaces;
        match self.role {
            Role::Node => all(node::targets(&view), Found::Node),
            Role::Pod => all(pod::targets(&view, namespaces), Found::Pod),
            Role::Service => all(service::targets(&view, namespaces), Found::Service),
            Role::Endpoints | Role::EndpointSlice => {
                all(endpoints::targets(&view, self.role, namespaces), Found::Endpoint)
            }
            Role::Ingress => all(ingress::targets(&view, namespaces), Found::Ingress),
        }
    }

    /// Returns the message for users when this query finds nothing.
    pub(crate) fn nothing_found(&self) -> String {
        let selected = if self.selectors.is_empty() { "" } else { " that matches the selectors" };
        let place = if self.role == Role::Node { String::new() } else { format!(" {}", place(&self.namespaces)) };
        format!("the role `{}` finds no target{selected}{place}", self.role)
    }
}

/// Names the namespaces that were searched, as in "in the namespace shop".
pub(crate) fn place(namespaces: &[String]) -> String {
    match namespaces {
        [] => "in any namespace".to_owned(),
        [only] => format!("in the namespace {only}"),
        several => format!("in the namespaces {}", several.join(", ")),
    }
}

/// The objects that are visible through one job's selectors.
pub(crate) struct View<'a> {
    whole: &'a Cluster,
    /// The cache and the label selector for each role, in the order of [`Role::ALL`].
    by_role: [(&'a Cluster, Option<&'a LabelSelector>); 6],
    attach: AttachMetadata,
}

impl<'a> View<'a> {
    /// Returns a view without selectors.
    pub(crate) fn whole(cluster: &'a Cluster, attach: AttachMetadata) -> View<'a> {
        View { whole: cluster, by_role: [(cluster, None); 6], attach }
    }

    fn cluster(&self, role: Role) -> &'a Cluster {
        self.by_role[role as usize].0
    }

    fn selects(&self, role: Role, meta: &Meta) -> bool {
        self.by_role[role as usize]
            .1
            .is_none_or(|labels| labels.matches(|key| meta.labels.get(key).map(String::as_str)))
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<&'a Arc<Pod>> {
        self.cluster(Role::Pod).pods.get(namespace, name).filter(|pod| self.selects(Role::Pod, &pod.meta))
    }

    /// Looks up the objects that the job attaches to a target in this namespace and on this node.
    pub(crate) fn attached(&self, namespace: &str, node: &str, pod: Option<&Pod>) -> Attached {
        let attach = self.attach;
        let whole = self.whole;
        let node = attach.node.then(|| self.cluster(Role::Node).nodes.get("", node)).flatten();
        let owner: Option<&Arc<PodOwner>> = pod.and_then(|pod| match pod.controller.as_ref()? {
            (kind, name) if attach.deployment && kind == "ReplicaSet" => {
                whole.replica_sets.get(&pod.meta.key.namespace, name)
            }
            (kind, name) if attach.cronjob && kind == "Job" => whole.jobs.get(&pod.meta.key.namespace, name),
            _ => None,
        });
        Attached {
            node: node.filter(|node| self.selects(Role::Node, &node.meta)).cloned(),
            namespace: attach.namespace.then(|| whole.namespaces.get("", namespace).cloned()).flatten(),
            owner: owner.cloned(),
            job_name: attach.job,
        }
    }
}

/// A target of any role, or one that is given by its labels.
#[derive(Clone, Debug)]
pub(crate) enum Found {
    Node(node::Kubelet),
    Pod(pod::PodPort),
    Service(service::ServicePort),
    Endpoint(endpoints::EndpointTarget),
    Ingress(ingress::IngressPath),
    Listed(Arc<Labels>),
}

impl Identified for Found {
    fn identity(&self) -> Identity {
        match self {
            Found::Node(target) => target.identity(),
            Found::Pod(target) => target.identity(),
            Found::Service(target) => target.identity(),
            Found::Endpoint(target) => target.identity(),
            Found::Ingress(target) => target.identity(),
            Found::Listed(labels) => Identity::new(&[address_of(labels)], &[]),
        }
    }
}

impl Source for Found {
    fn describe(&self, labels: &mut LabelsBuilder) {
        match self {
            Found::Node(target) => target.describe(labels),
            Found::Pod(target) => target.describe_as_role(labels),
            Found::Service(target) => target.describe(labels),
            Found::Endpoint(target) => target.describe(labels),
            Found::Ingress(target) => target.describe(labels),
            Found::Listed(listed) => listed.describe(labels),
        }
    }
}

/// The provider of one job below `scrape.kubernetes`, or of one type of a job below `profiles.pull.kubernetes`.
pub(crate) struct RoleJob {
    template: JobTemplate,
    query: Result<RoleQuery, String>,
    cache: RelabelCache,
    last: Option<Arc<Job>>,
    /// Prometheus keeps the targets of containers that have ended, so only jobs of profiles omit them.
    omits_finished: bool,
}

impl RoleJob {
    pub(crate) fn of_profiles(template: JobTemplate, objects: &RoleObjects) -> RoleJob {
        RoleJob { omits_finished: true, ..RoleJob::new(template, objects) }
    }

    pub(crate) fn new(template: JobTemplate, objects: &RoleObjects) -> RoleJob {
        RoleJob {
            template,
            query: RoleQuery::of_objects(objects),
            cache: RelabelCache::default(),
            last: None,
            omits_finished: false,
        }
    }
}

impl Provider for RoleJob {
    fn owns(&self, id: &str) -> bool {
        *id == *self.template.id()
    }

    fn needs(&mut self, _: &Inputs<'_>) -> Needs {
        let mut needs = Needs::default();
        if let Ok(query) = &self.query {
            query.add_needs(&mut needs);
        }
        needs
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        let mut found = self.query.as_ref().map(|query| query.targets(inputs.caches)).unwrap_or_default();
        if self.omits_finished {
            found.retain(|target| !matches!(target, Found::Pod(port) if port.pod.has_finished(port.container)));
        }
        let job = self.template.relabel(found, &mut self.cache);
        let job = match &self.query {
            Ok(query) => {
                job.with_problem(query.refusal(inputs.caches)).explained(|| Emptiness::Idle(query.nothing_found()))
            }
            Err(why) => job.with_problem(Some(why.clone())),
        };
        Jobs::from([(self.template.id(), job.or_unchanged(&mut self.last))])
    }
}
