//! The gauge of the incidents that the local view has found.

use crate::exposition::Family;
use parking_lot::Mutex;

/// Each service that has any, with their number.
#[derive(Default)]
pub struct OpenIncidents(Mutex<Vec<(String, u64)>>);

impl OpenIncidents {
    pub fn set(&self, by_service: Vec<(String, u64)>) {
        *self.0.lock() = by_service;
    }

    pub fn services(&self) -> Vec<String> {
        self.0.lock().iter().map(|(service, _)| service.clone()).collect()
    }

    pub(crate) fn family(&self) -> Family {
        let help = "Open incidents of a service in this gateway's spans: one if it fails, and one if it is slower.";
        let mut family = Family::gauge("bulkhead_open_incidents", help);
        for (service, count) in self.0.lock().iter() {
            family.count(vec![("service_name", service.clone())], *count);
        }
        family
    }
}
