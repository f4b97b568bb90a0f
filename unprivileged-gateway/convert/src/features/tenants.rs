//! The names and defaults that all choices of tenants share, and the header that passes on the tenant of a sender.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::SourceKind;
use crate::report::Cost;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

pub(crate) const HEADER: &str = "X-Scope-OrgID";
/// The label in which Alloy and Promtail keep the tenant of a line.
pub(crate) const LABEL: &str = "__tenant_id__";
pub(crate) const FIX: &str = "add a rule to `tenant.rules` of the destination, or its lines go to the default tenant";

pub(crate) const SENDER: &str = "sender_tenant";
/// The tenant that Loki and Mimir use if they have no tenants.
const SINGLE_TENANT: &str = "fake";

/// Returns a new name under which a tenant is stored with the records, and reports it.
pub(crate) fn stored_name(conversion: &mut Conversion, part: SourceSection<'_>) -> String {
    conversion.graph.tenants.stored_names += 1;
    let name = format!("tenant_{}", conversion.graph.tenants.stored_names);
    conversion.changed(part, format!("its tenant is stored with each line as `{name}`, which Loki gets too"), "");
    name
}

/// Passes the sender's tenant on, if the value of this header comes from the sender's request.
pub(crate) fn put_from_context(conversion: &mut Conversion, header: SourceSection<'_>, out: &mut Map) {
    let Some(name) = conversion.text(header, "from_context") else { return };
    let takes_header = |kind| matches!(kind, SourceKind::Otlp | SourceKind::Push | SourceKind::RemoteWrite);
    for source in conversion.graph.sources.iter_mut().filter(|source| takes_header(source.id.kind)) {
        source.keys().put("tenant_header", Yaml::Text(name.clone()));
    }
    conversion.graph.tenants.reads_sender = true;
    let default = conversion.text(header, "default_value").map(Yaml::Text);
    let default = default.unwrap_or_else(|| single_tenant(conversion, header));
    out.put("tenant", setting(Vec::new(), vec![SENDER.to_owned()], default));
}

/// Returns the tenant of records that had none, and reports it.
pub(crate) fn single_tenant(conversion: &mut Conversion, part: SourceSection<'_>) -> Yaml {
    let what = format!("records without a tenant get `{SINGLE_TENANT}`, the tenant of a backend that has no tenants");
    conversion.costly(
        Cost::Missing,
        part,
        what,
        "if the backend has tenants, set `tenant.default` to the one that should get them",
    );
    Yaml::text(SINGLE_TENANT)
}

/// Returns the value of `tenant`.
pub(crate) fn setting(rules: Vec<Yaml>, from: Vec<String>, default: Yaml) -> Yaml {
    let mut out = Map::default();
    out.put_if_set("rules", (!rules.is_empty()).then_some(Yaml::List(rules)));
    out.put_list("from", from.into_iter().map(Text::from));
    if out.is_empty() {
        return default;
    }
    out.put("default", default);
    out.into()
}
