//! Parses ingresses.

use super::{Kind, ObjectMetadata, absent};
use crate::objects::Ingress;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct IngressWire {
    metadata: ObjectMetadata,
    #[serde(default, deserialize_with = "absent")]
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    #[serde(deserialize_with = "absent")]
    ingress_class_name: String,
    #[serde(deserialize_with = "absent")]
    tls: Vec<Tls>,
    #[serde(deserialize_with = "absent")]
    rules: Vec<Rule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Tls {
    #[serde(deserialize_with = "absent")]
    hosts: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Rule {
    host: String,
    http: Option<Paths>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Paths {
    #[serde(deserialize_with = "absent")]
    paths: Vec<Path>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Path {
    path: String,
}

pub(crate) struct Ingresses;

impl Kind for Ingresses {
    const GROUP: &'static str = "networking.k8s.io";
    const KIND: &'static str = "Ingress";
    const PLURAL: &'static str = "ingresses";
    type Wire = IngressWire;
    type Object = Ingress;

    fn convert(wire: IngressWire) -> Ingress {
        let IngressWire { mut metadata, spec } = wire;
        let routes = spec.rules.into_iter().flat_map(|Rule { host, http }| {
            let paths = http.map_or_else(|| vec![Path::default()], |http| http.paths).into_iter();
            paths.map(move |Path { path }| (host.clone(), if path.is_empty() { "/".to_owned() } else { path }))
        });
        Ingress {
            meta: metadata.meta(),
            class: spec.ingress_class_name,
            tls_hosts: spec.tls.into_iter().flat_map(|tls| tls.hosts).collect(),
            routes: routes.collect(),
        }
    }
}
