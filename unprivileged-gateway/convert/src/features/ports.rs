//! Reports the ports on which the old program served health checks and its own metrics.
//!
//! The gateway has both on `http.listen`. A job that scraped the old program on loopback scrapes the gateway instead.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::SourceKind;
use crate::report::ItemStatus;
use crate::yaml_output::Yaml;

const GATEWAY: &str = "127.0.0.1:12345";
const LOOPBACK: [&str; 5] = ["localhost", "127.0.0.1", "0.0.0.0", "[::1]", ""];
const FROM_OUTSIDE: &str = "from another host, that needs `http: { listen: \"0.0.0.0:12345\" }`";

pub(crate) fn report_health(conversion: &mut Conversion, part: SourceSection<'_>, port: &str) {
    let what = format!("health checks move from the port {port} to `/-/healthy` and `/-/ready` on the port 12345");
    report_move(conversion, part, what, "point load balancers and probes there");
}

pub(crate) fn report_metrics(conversion: &mut Conversion, part: SourceSection<'_>, port: &str) {
    let what =
        format!("its own metrics move from the port {port} to `/metrics` on the port 12345, and some are renamed");
    report_move(conversion, part, what, "point Prometheus there");
}

/// Our chart opens the port, and has probes and monitors for it.
fn report_move(conversion: &mut Conversion, part: SourceSection<'_>, what: String, fix: &str) {
    if conversion.is_in_chart() {
        return conversion.detail(part, what);
    }
    conversion.changed(part, what, format!("{fix}; {FROM_OUTSIDE}"));
}

/// Replaces the targets that were the old program itself. Call it after all jobs.
pub(crate) fn replace_targets(conversion: &mut Conversion, part: SourceSection<'_>, port: &str) {
    let is_gone = |target: &Yaml| {
        let address = target.plain().and_then(|address| address.rsplit_once(':'));
        address.is_some_and(|(host, own)| own == port && LOOPBACK.contains(&host))
    };
    let Conversion { graph, report, .. } = conversion;
    for job in graph.sources.iter_mut().filter(|source| source.id.kind == SourceKind::StaticJob) {
        let Some(Yaml::List(targets)) = job.section.keys.get_mut("targets") else { continue };
        let Some(target) = targets.iter_mut().find(|target| is_gone(target)) else { continue };
        let old = std::mem::replace(target, Yaml::text(GATEWAY));
        let what = format!(
            "the target `{}` of `{}` is gone, so the job scrapes the gateway at {GATEWAY}",
            old.plain().unwrap_or_default(),
            job.id
        );
        report.add(ItemStatus::Changed, part.at, part.id, what, "check the queries for its metrics and its `instance`");
    }
}
