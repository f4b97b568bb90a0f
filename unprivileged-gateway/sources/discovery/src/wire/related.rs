//! Parses the kinds of which `attach_metadata` needs only the metadata: namespaces, ReplicaSets and Jobs.

use super::{Kind, MetadataOnly};
use crate::objects::{Namespace, PodOwner};
use pods::object::Meta;

pub(crate) struct Namespaces;

impl Kind for Namespaces {
    const GROUP: &'static str = "";
    const KIND: &'static str = "Namespace";
    const PLURAL: &'static str = "namespaces";
    type Wire = MetadataOnly;
    type Object = Namespace;

    fn convert(wire: MetadataOnly) -> Namespace {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        Namespace { meta }
    }
}

fn pod_owner(wire: MetadataOnly) -> PodOwner {
    let mut metadata = wire.metadata;
    let meta = Meta { key: metadata.meta().key, ..Meta::default() };
    let owner = metadata.owner_references.iter().find(|owner| owner.controller);
    let controller = owner.map(|owner| (owner.kind.clone(), owner.name.clone()));
    PodOwner { meta, controller }
}

pub(crate) struct ReplicaSets;

impl Kind for ReplicaSets {
    const GROUP: &'static str = "apps";
    const KIND: &'static str = "ReplicaSet";
    const PLURAL: &'static str = "replicasets";
    type Wire = MetadataOnly;
    type Object = PodOwner;

    fn convert(wire: MetadataOnly) -> PodOwner {
        pod_owner(wire)
    }
}

pub(crate) struct Jobs;

impl Kind for Jobs {
    const GROUP: &'static str = "batch";
    const KIND: &'static str = "Job";
    const PLURAL: &'static str = "jobs";
    type Wire = MetadataOnly;
    type Object = PodOwner;

    fn convert(wire: MetadataOnly) -> PodOwner {
        pod_owner(wire)
    }
}
