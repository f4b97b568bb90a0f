//! Builds one job for each Probe or ScrapeConfig.
//!
//! An object is compiled into a [`Plan`] once, and again when it changes. An object that cannot be used is a job with a
//! problem and no targets; the others are not affected.

use super::endpoint_settings::{self, EndpointSettings};
use super::selector::LabelSelector;
use super::{Cluster, Section, empty_reason};
use crate::http_list::HttpList;
use crate::job::{Emptiness, joined};
use crate::lookup::{ListSource, Lookup};
use crate::object_cache::ObjectCache;
use crate::object_cache::Resource;
use crate::operator::spec::{Custom, JobSpec, ScrapeSpec};
use crate::provider::{Inputs, Needs, Provider};
use crate::relabel_cache::RelabelCache;
use crate::role::{Found, RoleQuery};
use crate::target_groups::expand_group;
use crate::{Job, Jobs, Settings, TargetDefaults};
use metrics::relabel::{Rule, RuleError, Rules};
use model::labels::Labels;
use pods::object::Map;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The `spec` of a kind that gives one job for each object.
pub(crate) trait CustomSpec: Sized + Send + Sync {
    /// The first part of its jobs' ids.
    const NAME: &'static str;
    const RESOURCE: Resource;
    fn objects(cluster: &Cluster) -> &ObjectCache<Custom<Self>>;
    /// Translates an object in `namespace` as the operator does. The error is for users.
    fn translate(&self, namespace: &str) -> Result<Translation<'_>, String>;
}

/// An object translated into a Prometheus job.
pub(crate) struct Translation<'a> {
    pub(super) job: &'a JobSpec,
    pub(super) requested: ScrapeSpec,
    /// The rules that the operator puts first.
    pub(super) generated: Vec<Rule>,
    /// The name of the field with the object's own rules, and those rules.
    pub(super) own: (&'static str, &'a [super::spec::Relabeling]),
    pub(super) sources: Vec<TargetSource>,
    pub(super) notices: Vec<String>,
}

pub(super) enum TargetSource {
    Listed(Vec<Arc<Labels>>),
    Role(RoleQuery),
    /// The ingresses in these namespaces that a Probe selects.
    Ingresses(RoleQuery, LabelSelector, Vec<String>),
    Dns {
        name: String,
        refresh: Duration,
    },
    Files {
        paths: Vec<String>,
        refresh: Duration,
    },
    Http {
        url: String,
        request: Box<ScrapeSpec>,
        refresh: Duration,
    },
}

impl TargetSource {
    /// Returns the key of its lookup, if it has one. The key includes the name, paths or URL, so that a list survives a
    /// change of credentials but not a change of address.
    fn key(&self, id: &str, index: usize) -> Option<String> {
        match self {
            TargetSource::Dns { name, .. } => Some(format!("{id} {index} {name}")),
            TargetSource::Files { paths, .. } => Some(format!("{id} {index} {paths:?}")),
            TargetSource::Http { url, .. } => Some(format!("{id} {index} {url}")),
            TargetSource::Listed(_) | TargetSource::Role(_) | TargetSource::Ingresses(..) => None,
        }
    }

    /// Returns its lookup with the current credentials, if it has one. The error is for users.
    fn lookup(&self, namespace: &str, inputs: &Inputs<'_>) -> Result<Option<Lookup>, String> {
        let (source, refresh) = match self {
            TargetSource::Dns { name, refresh } => (ListSource::Dns(name.clone()), refresh),
            TargetSource::Files { paths, refresh } => {
                let paths = paths.iter().map(|path| inputs.secrets.file(namespace, path)).collect::<Result<_, _>>();
                (ListSource::Files(paths.map_err(|why| format!("`fileSDConfigs`: {why}"))?), refresh)
            }
            TargetSource::Http { url, request, refresh } => {
                let access = endpoint_settings::access(request, namespace, inputs.secrets);
                let list = HttpList {
                    url: url.clone(),
                    access: Arc::new(access.map_err(|why| format!("`httpSDConfigs`: {why}"))?),
                    follow_redirects: request.follow_redirects.unwrap_or(true),
                    max_bytes: config::HttpSdRequest::default().max_size,
                };
                (ListSource::Http(list), refresh)
            }
            TargetSource::Listed(_) | TargetSource::Role(_) | TargetSource::Ingresses(..) => return Ok(None),
        };
        Ok(Some(Lookup { source, refresh: *refresh }))
    }
}

/// The part of a job that depends only on its object.
struct Plan {
    requested: ScrapeSpec,
    settings: Arc<Settings>,
    defaults: Arc<TargetDefaults>,
    rules: Rules,
    sources: Vec<TargetSource>,
    notice: Option<String>,
}

impl Plan {
    fn new<S: CustomSpec>(id: &str, object: &Custom<S>, default_settings: &Settings) -> Result<Plan, String> {
        let spec = object.spec.as_ref().map_err(String::clone)?;
        let Translation { job, requested, mut generated, own: (field, own), sources, notices } =
            spec.translate(&object.meta.key.namespace)?;
        let EndpointSettings { settings, defaults, notices: others } =
            endpoint_settings::compile(id, job, &requested, default_settings)?;
        let first_own = generated.len();
        generated.extend(super::rules::written(own).map_err(|why| format!("`{field}`: {why}"))?);
        let rules = default_settings.rules(&generated).map_err(|RuleError { at, why }| {
            format!("`{field}`: {}", RuleError { at: at.saturating_sub(first_own), why })
        })?;
        let notice = joined(others.into_iter().chain(notices));
        Ok(Plan { requested, settings: settings.into(), defaults: defaults.into(), rules, sources, notice })
    }
}

struct ObjectState<S> {
    object: Arc<Custom<S>>,
    plan: Result<Plan, String>,
    cache: RelabelCache,
    job: Option<Arc<Job>>,
}

/// The provider of the jobs of one kind.
pub(crate) struct CustomJobs<S> {
    section: Section,
    states: BTreeMap<Arc<str>, ObjectState<S>>,
}

impl<S: CustomSpec> CustomJobs<S> {
    pub(crate) fn new(section: &config::Monitors) -> CustomJobs<S> {
        CustomJobs { section: Section::new(section), states: BTreeMap::new() }
    }

    /// Compiles new and changed objects, and removes deleted ones.
    fn update(&mut self, cluster: &Cluster) {
        let mut before = std::mem::take(&mut self.states);
        for object in self.section.select(S::objects(cluster)) {
            let id: Arc<str> = format!("{}/{}/{}", S::NAME, object.meta.key.namespace, object.meta.key.name).into();
            let state = before.remove(&id).filter(|state| Arc::ptr_eq(&state.object, object)).unwrap_or_else(|| {
                let plan = Plan::new(&id, object, &self.section.default_settings);
                ObjectState { object: object.clone(), plan, cache: RelabelCache::default(), job: None }
            });
            self.states.insert(id, state);
        }
    }
}

impl<S: CustomSpec> Provider for CustomJobs<S> {
    fn owns(&self, id: &str) -> bool {
        id.split('/').next() == Some(S::NAME)
    }

    fn needs(&mut self, inputs: &Inputs<'_>) -> Needs {
        self.update(inputs.caches.whole());
        let mut needs = Needs::default();
        needs.watch(S::RESOURCE, &self.section.namespaces, "");
        for (id, state) in &self.states {
            for (index, source) in state.plan.iter().flat_map(|plan| plan.sources.iter().enumerate()) {
                if let TargetSource::Role(query) | TargetSource::Ingresses(query, ..) = source {
                    query.add_needs(&mut needs);
                }
                // An error here is reported as the job's problem.
                let lookup = source.lookup(&state.object.meta.key.namespace, inputs).ok().flatten();
                needs.lookups.extend(source.key(id, index).zip(lookup));
            }
        }
        needs
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        self.update(inputs.caches.whole());
        let default_settings = &self.section.default_settings;
        let job = |(id, state): (&Arc<str>, &mut ObjectState<S>)| {
            let job = state.build(id, inputs).unwrap_or_else(|why| {
                state.cache.clear();
                Job::new(id, default_settings.clone(), Vec::new()).with_problem(Some(why))
            });
            (id.clone(), job.or_unchanged(&mut state.job))
        };
        self.states.iter_mut().map(job).collect()
    }
}

impl<S> ObjectState<S> {
    fn build(&mut self, id: &Arc<str>, inputs: &Inputs<'_>) -> Result<Job, String> {
        let plan = self.plan.as_mut().map_err(|why| why.clone())?;
        let namespace = &self.object.meta.key.namespace;
        let access = endpoint_settings::access(&plan.requested, namespace, inputs.secrets)?;
        endpoint_settings::set_access(&mut plan.settings, access);
        let mut found = Vec::new();
        let mut problems = Vec::new();
        for (index, source) in plan.sources.iter().enumerate() {
            match source {
                TargetSource::Listed(targets) => found.extend(targets.iter().cloned().map(Found::Listed)),
                TargetSource::Role(query) => {
                    found.extend(query.targets(inputs.caches));
                    problems.extend(query.refusal(inputs.caches));
                }
                TargetSource::Ingresses(query, label_selector, _) => {
                    let is_chosen = |found: &Found| match found {
                        Found::Ingress(path) => label_selector.matches(&path.ingress.meta.labels),
                        _ => false,
                    };
                    found.extend(query.targets(inputs.caches).into_iter().filter(is_chosen));
                    problems.extend(query.refusal(inputs.caches));
                }
                TargetSource::Dns { .. } | TargetSource::Files { .. } | TargetSource::Http { .. } => {
                    problems.extend(source.lookup(namespace, inputs).err());
                    if let Some(list) = source.key(id, index).and_then(|key| inputs.lists.get(&key)) {
                        found.extend(list.targets.iter().cloned().map(Found::Listed));
                        problems.extend(list.problem.clone());
                    }
                }
            }
        }
        let collector = self.cache.round(found, &plan.defaults, &plan.rules, plan.settings.keep_dropped);
        let job = Job { notice: plan.notice.clone(), ..collector.into_job(id.clone(), plan.settings.clone()) };
        Ok(job.with_problem(joined(problems)).explained(|| {
            let why = nothing_found(&plan.sources, inputs.caches.whole());
            if plan.sources.is_empty() { Emptiness::Mismatch(why) } else { Emptiness::Idle(why) }
        }))
    }
}

fn nothing_found(sources: &[TargetSource], cluster: &Cluster) -> String {
    match sources {
        [] => "the object has no supported source of targets".to_owned(),
        [TargetSource::Role(query)] => query.nothing_found(),
        [TargetSource::Ingresses(_, label_selector, namespaces)] => {
            match cluster.ingresses.within(namespaces).find(|ingress| label_selector.matches(&ingress.meta.labels)) {
                Some(ingress) => format!("the ingress {} matches but has no rules", ingress.meta.key.name),
                None => empty_reason::none_matches("ingress", &cluster.ingresses, label_selector, namespaces),
            }
        }
        _ => "all its sources of targets are empty".to_owned(),
    }
}

/// Returns the targets that an object lists itself, given as groups with their labels. The error is for users.
pub(super) fn listed<'a>(groups: impl Iterator<Item = (&'a Vec<String>, &'a Map)>) -> Result<TargetSource, String> {
    let mut found = Vec::new();
    let mut bytes = 0;
    for (targets, labels) in groups {
        let shared = Labels::new(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let targets = expand_group(&shared, targets, &mut bytes).map_err(|e| e.to_string())?;
        found.extend(targets.into_iter().map(Arc::new));
    }
    Ok(TargetSource::Listed(found))
}
