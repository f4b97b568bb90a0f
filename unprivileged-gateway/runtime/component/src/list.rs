//! The components that a configuration enables, each with the services that it uses.

use crate::{Component, PrepareError, Prepared, Role, Task};
use std::any::Any;
use std::path::PathBuf;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub struct Components(pub(crate) Vec<Entry>);

impl Components {
    pub fn add<C: Component>(&mut self, all: impl IntoIterator<Item = C>, services: &C::Services) {
        for settings in all {
            self.0.push(Entry {
                name: settings.name(),
                role: C::ROLE,
                sources: settings.sources(),
                secrets: settings.secrets(),
                component: Box::new(WithServices { settings, services: services.clone() }),
            });
        }
    }
}

/// A component of any type, with what it declares.
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) sources: Vec<Source>,
    pub(crate) secrets: Vec<PathBuf>,
    pub(crate) component: Box<dyn AnyComponent>,
}

impl Entry {
    pub(crate) fn background(name: &str, tasks: MakeTasks) -> Entry {
        Entry {
            name: name.to_owned(),
            role: Role::Background,
            sources: Vec::new(),
            secrets: Vec::new(),
            component: Box::new(WithoutSettings(tasks)),
        }
    }
}

pub(crate) trait AnyComponent: Any + Send + Sync {
    fn has_settings_of(&self, other: &dyn AnyComponent) -> bool;
    fn prepare(&self, stop: &CancellationToken) -> Result<Prepared, PrepareError>;
    fn remove(&self);
}

struct WithServices<C: Component> {
    settings: C,
    services: C::Services,
}

impl<C: Component> AnyComponent for WithServices<C> {
    fn has_settings_of(&self, other: &dyn AnyComponent) -> bool {
        let other: &dyn Any = other;
        other.downcast_ref::<Self>().is_some_and(|other| other.settings == self.settings)
    }

    fn prepare(&self, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        self.settings.prepare(&self.services, stop)
    }

    fn remove(&self) {
        self.settings.remove(&self.services);
    }
}

/// Returns the tasks of a new instance, which run until the token is cancelled.
pub type MakeTasks = Box<dyn Fn(CancellationToken) -> Vec<Task> + Send + Sync>;

struct WithoutSettings(MakeTasks);

impl AnyComponent for WithoutSettings {
    fn has_settings_of(&self, _other: &dyn AnyComponent) -> bool {
        true
    }

    fn prepare(&self, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        Ok((self.0)(stop.clone()).into())
    }

    fn remove(&self) {}
}
