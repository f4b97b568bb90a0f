//! Converts the sources that read the journal. The first becomes `logs.journal`, and the others `logs.journals`.

use super::{Sources, labels};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::SourceKind;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// The names of the priorities, in the order of their numbers.
const PRIORITIES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];

const FIRST_START: &str = "is not needed, because the first start reads the last 7 hours";

/// Converts the source of Alloy or Promtail. `job` is the default of that label.
pub(crate) fn loki(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    stem: &str,
    job: Option<&str>,
) -> Sources {
    let mut out = Map::default();
    conversion.put_text(part, "path", &mut out, "directory");
    let matches = conversion.plain(part, "matches").unwrap_or_default();
    out.put_list("matches", matches.split_whitespace().map(Text::from));
    if let Some(job) = job {
        out.at(&["labels"]).put("job", Yaml::text(job));
    }
    labels::put_all(conversion, part, SourceKind::Journal, rules, &mut out);
    for name in ["format_as_json", "json"] {
        if conversion.flag(part, name) == Some(true) {
            let what = format!("`{name}` is not supported, so the line contains only the message");
            conversion.lost(part, part.at, what, "make labels of the other fields with `field_labels`");
        }
    }
    conversion.finish(part, &[("max_age", FIRST_START)]);
    write(conversion, part, stem, out)
}

pub(super) fn collector(conversion: &mut Conversion, part: SourceSection<'_>, stem: &str) -> Sources {
    let mut out = Map::default();
    conversion.put_text(part, "directory", &mut out, "directory");
    out.put_list("units", conversion.texts(part, "units"));
    let priority = conversion.plain(part, "priority").unwrap_or_else(|| "info".to_owned());
    let least = priority.strip_prefix("emerg..").or(priority.strip_prefix("0..")).unwrap_or(&priority);
    match PRIORITIES.iter().enumerate().find(|(number, name)| least == **name || least == number.to_string()) {
        Some((_, &"debug")) => {}
        Some((_, name)) => out.put("min_priority", Yaml::word(name)),
        None => {
            let fix = "list the priorities in `matches`, such as `[ PRIORITY=3, PRIORITY=4 ]`";
            conversion.lost(part, part.at, "its `priority` is not applied, so all priorities are read", fix);
        }
    }
    out.put_list("matches", matches(conversion, part));
    conversion.skip(part, &[("start_at", FIRST_START), ("all", "is always enabled")]);
    let what = "the body is the entry's message instead of a map of all its fields";
    conversion.changed(part, what, "make labels of the fields that you need with `field_labels`");
    write(conversion, part, stem, out)
}

/// Returns the terms for journalctl, in which `+` separates alternatives.
fn matches(conversion: &mut Conversion, part: SourceSection<'_>) -> Vec<Text> {
    let term = |field: &str, value: Text| Text::from(format!("{field}=")).join(value);
    let identifiers = conversion.texts(part, "identifiers").into_iter();
    let mut common: Vec<Text> = identifiers.map(|name| term("SYSLOG_IDENTIFIER", name)).collect();
    common.extend((conversion.flag(part, "dmesg") == Some(true)).then(|| Text::from("_TRANSPORT=kernel")));
    let mut terms = Vec::new();
    for alternative in part.each("matches") {
        terms.extend((!terms.is_empty()).then(|| Text::from("+")));
        let fields = alternative.body.0.iter();
        terms.extend(fields.filter_map(|field| Some(term(&field.name, conversion.read(alternative, field)?))));
        terms.extend_from_slice(&common);
    }
    if terms.is_empty() { common } else { terms }
}

fn write(conversion: &mut Conversion, part: SourceSection<'_>, stem: &str, out: Map) -> Sources {
    let sources = &conversion.graph.sources;
    let id = if sources.has(SourceKind::Journal) {
        sources.free_id(SourceKind::Journal, stem)
    } else {
        SourceKind::Journal.into()
    };
    super::add(conversion, part, id, out)
}
