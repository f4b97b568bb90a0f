//! The state of the gateway's components, as their supervisor reports it.

use crate::exposition::Family;
use api::ComponentStatus;
use parking_lot::Mutex;

#[derive(Default)]
pub struct Components {
    supervised: Mutex<Vec<ComponentStatus>>,
    /// The parts that have ended and that only a restart of the gateway brings back.
    ended: Mutex<Vec<ComponentStatus>>,
}

impl Components {
    pub fn set_supervised(&self, components: Vec<ComponentStatus>) {
        *self.supervised.lock() = components;
    }

    /// Reports a part that cannot be started again.
    pub fn ended(&self, name: &str, problem: String) {
        let status = ComponentStatus { name: name.to_owned(), problem: Some(problem), ..ComponentStatus::default() };
        self.ended.lock().push(status);
    }

    pub fn all(&self) -> Vec<ComponentStatus> {
        let mut all = self.supervised.lock().clone();
        all.extend(self.ended.lock().iter().cloned());
        all
    }

    pub(crate) fn families(&self) -> [Family; 2] {
        let mut healthy = Family::gauge(
            "bulkhead_component_healthy",
            "1 while a component works, and 0 from its failure until it has worked again for a while.",
        );
        let mut restarts = Family::counter(
            "bulkhead_component_restarts",
            "Attempts to start a component again after it had panicked, ended or stalled.",
        );
        for component in self.all() {
            healthy.count(vec![("component", component.name.clone())], component.problem.is_none().into());
            restarts.count(vec![("component", component.name)], component.restarts);
        }
        [healthy, restarts]
    }
}
