//! Validates the labels of `receive.loki`, and that its records have a destination.

use crate::checker::Checker;
use crate::{Config, LokiReceiver};
use model::signal::Signal;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let Some(loki) = &config.receive.loki else { return };
    loki.label_keys().check(LokiReceiver::SECTION, checker);
    if config.send.all().next().is_some() {
        super::local_sources::require_destination(config, checker, LokiReceiver::SECTION, Signal::Logs);
    }
}
