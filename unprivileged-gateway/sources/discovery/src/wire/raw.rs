//! An object of any kind as `kube`'s watcher sees it, so that the watcher is compiled once and not for each kind.
//!
//! The object holds its JSON until the watch has parsed it. At most one page of a list is held in this form.

use super::{Kind, absent};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{ApiResource, DynamicResourceScope};
use pods::object::ObjectKey;
use serde::Deserialize;
use serde::de::{Deserializer, Error};
use std::borrow::Cow;

#[derive(Clone, Debug)]
pub(crate) struct RawObject {
    /// Only the name, the namespace and the resource version are set.
    meta: ObjectMeta,
    json: String,
}

impl RawObject {
    pub(crate) fn key(&self) -> ObjectKey {
        let text = |part: &Option<String>| part.as_deref().unwrap_or_default().into();
        ObjectKey { namespace: text(&self.meta.namespace), name: text(&self.meta.name) }
    }

    pub(crate) fn parse<K: Kind>(&self) -> serde_json::Result<K::Object> {
        serde_json::from_str(&self.json).map(K::convert)
    }
}

#[derive(Deserialize)]
struct Head {
    metadata: Identity,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Identity {
    name: String,
    #[serde(deserialize_with = "absent")]
    namespace: String,
    resource_version: String,
}

impl<'de> Deserialize<'de> for RawObject {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<RawObject, D::Error> {
        // A `RawValue` would be faster, but it cannot be read from an event whose `object` precedes its `type`.
        let mut json = Vec::new();
        serde_transcode::transcode(from, &mut serde_json::Serializer::new(&mut json)).map_err(Error::custom)?;
        let json = String::from_utf8(json).map_err(Error::custom)?;
        let Head { metadata } = serde_json::from_str(&json).map_err(Error::custom)?;
        let present = |part: String| Some(part).filter(|part| !part.is_empty());
        let meta = ObjectMeta {
            name: present(metadata.name),
            namespace: present(metadata.namespace),
            resource_version: present(metadata.resource_version),
            ..ObjectMeta::default()
        };
        Ok(RawObject { meta, json })
    }
}

impl kube::Resource for RawObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Namespaces;
    use kube::api::WatchEvent;

    #[test]
    fn the_keys_of_an_event_may_have_any_order() {
        let object = r#"{"metadata":{"name":"shop","resourceVersion":"7","labels":{"team":"a"}}}"#;
        for line in
            [format!(r#"{{"type":"ADDED","object":{object}}}"#), format!(r#"{{"object":{object},"type":"ADDED"}}"#)]
        {
            let Ok(WatchEvent::Added(raw)) = serde_json::from_str::<WatchEvent<RawObject>>(&line) else {
                panic!("{line} should be an event");
            };
            assert_eq!(raw.meta.resource_version.as_deref(), Some("7"));
            let namespace = raw.parse::<Namespaces>().expect("the object should be a namespace");
            assert_eq!(namespace.meta.key, raw.key());
            assert_eq!(namespace.meta.labels.len(), 1);
        }
    }
}
