//! The table of kinds that providers can request, with the wire format and the cache of each.

use super::{Cluster, Store};
use crate::wire::{self, Kind};

/// A kind whose objects are kept in a [`Cluster`].
pub(crate) trait Cached: Kind {
    fn cache(cluster: &mut Cluster) -> &mut dyn Store<Self::Object>;
}

/// An operation that is generic over the kind, for a [`Resource`] that is known only at run time.
pub(crate) trait KindVisitor {
    type Output;
    fn visit<K: Cached>(self) -> Self::Output;
}

macro_rules! resources {
    ($($kind:ident => $cache:ident),* $(,)?) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Resource {
            $($kind),*
        }

        impl Resource {
            /// Returns the resource whose objects have this `kind`.
            pub(crate) fn of_kind(kind: &str) -> Option<Resource> {
                let all = [$((wire::$kind::KIND, Resource::$kind)),*];
                all.into_iter().find(|(name, _)| *name == kind).map(|(_, resource)| resource)
            }

            pub(crate) fn plural(self) -> &'static str {
                match self {
                    $(Resource::$kind => wire::$kind::PLURAL),*
                }
            }

            pub(crate) fn visit<V: KindVisitor>(self, visitor: V) -> V::Output {
                match self {
                    $(Resource::$kind => visitor.visit::<wire::$kind>()),*
                }
            }

            /// Removes the cached objects of every namespace for which `keep` is false.
            pub(crate) fn retain_namespaces(self, cluster: &mut Cluster, keep: &dyn Fn(&str) -> bool) {
                match self {
                    $(Resource::$kind => cluster.$cache.retain_namespaces(keep)),*
                }
            }
        }

        $(impl Cached for wire::$kind {
            fn cache(cluster: &mut Cluster) -> &mut dyn Store<Self::Object> {
                &mut cluster.$cache
            }
        })*
    };
}

resources! {
    Pods => pods,
    Services => services,
    EndpointSlices => slices,
    Endpoints => endpoints,
    Nodes => nodes,
    Namespaces => namespaces,
    Ingresses => ingresses,
    ReplicaSets => replica_sets,
    Jobs => jobs,
    ServiceMonitors => service_monitors,
    PodMonitors => pod_monitors,
    Probes => probes,
    ScrapeConfigs => scrape_configs,
}

impl Resource {
    pub(crate) fn is_namespaced(self) -> bool {
        !matches!(self, Resource::Nodes | Resource::Namespaces)
    }
}
