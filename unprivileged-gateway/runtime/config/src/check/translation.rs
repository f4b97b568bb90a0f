//! Warns if the series of `receive.remote_write` go nowhere, because a destination takes only OTLP metrics.

use crate::Config;
use crate::checker::Checker;
use model::signal::Signal;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let refuses_series = config.send.all().any(|(_, to)| to.signals().contains(&Signal::Metrics) && !to.takes_series());
    if config.receive.remote_write.is_some() && refuses_series {
        super::local_sources::require_destination(config, checker, "receive.remote_write", Signal::Metrics);
    }
}
