//! Converts the processors `attributes` and `resource`, whose actions become statements for the same level.

use super::ProcessorContext;
use super::matchers::{literal, own_attributes, quoted, selected};
use super::statements::Group;
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::UNHIDDEN;
use crate::names::looks_secret;
use crate::value::Text;

impl ProcessorContext<'_> {
    pub(super) fn attributes(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let map = if self.is_resource { "resource.attributes" } else { own_attributes(self.signal) };
        let selected = selected(conversion, part, self.signal);
        let conditions = selected.iter().flatten().map(|condition| condition.as_str().into()).collect();
        let mut group = Group { conditions, ..Group::default() };
        for action in ["action", "actions", "attributes"].into_iter().flat_map(|name| part.each(name)) {
            let verb = conversion.plain(action, "action").unwrap_or_default().to_ascii_lowercase();
            let key = conversion.plain(action, "key").unwrap_or_default();
            if key == "loki.tenant" {
                conversion.lose(
                    action,
                    "the hint `loki.tenant` does not choose a tenant",
                    crate::features::tenants::FIX,
                );
                continue;
            }
            match selected.clone().and_then(|_| statements(conversion, action, map, &verb, &key)) {
                Ok(statements) => group.statements.extend(statements.into_iter().map(|text| (action.at, text))),
                Err(why) => {
                    let fix = match verb.as_str() {
                        "delete" | "hash" => UNHIDDEN,
                        _ => "set it in the application (OTEL_RESOURCE_ATTRIBUTES), or add a stage to `process`",
                    };
                    conversion.lose(action, format!("the attribute `{key}` is not changed: {why}"), fix);
                }
            }
        }
        self.write_groups(conversion, part, vec![group]);
    }
}

fn statements(
    conversion: &mut Conversion,
    action: SourceSection<'_>,
    map: &str,
    verb: &str,
    key: &str,
) -> Result<Vec<Text>, String> {
    let pattern =
        conversion.plain(action, "pattern").filter(|pattern| !pattern.is_empty()).map(|pattern| quoted(&pattern));
    let path = format!("{map}[{}]", quoted(key));
    let replaced = |function: &str| format!("set({path}, {function}) where {path} != nil");
    let texts = match (verb, pattern) {
        ("delete", pattern) => {
            let by_key = (!key.is_empty()).then(|| format!("delete_key({map}, {})", quoted(key)));
            by_key.into_iter().chain(pattern.map(|pattern| format!("delete_matching_keys({map}, {pattern})"))).collect()
        }
        _ if key.is_empty() => return Err("it has no key".to_owned()),
        ("insert" | "update" | "upsert", _) => {
            return assignment(conversion, action, map, verb, key).map(|text| vec![text]);
        }
        ("hash", None) => vec![replaced(&format!("SHA256(String({path}))"))],
        ("extract", Some(pattern)) => {
            vec![format!(r#"merge_maps({map}, ExtractPatterns({path}, {pattern}), "upsert") where IsString({path})"#)]
        }
        ("convert", _) => match conversion.plain(action, "converted_type").as_deref() {
            Some("int") => vec![format!("set({path}, Int({path})) where Int({path}) != nil")],
            Some("double") => vec![replaced(&format!("Double({path})"))],
            Some("string") => vec![replaced(&format!("String({path})"))],
            _ => return Err("its `converted_type` is not supported".to_owned()),
        },
        _ => return Err(format!("this form of `{verb}` is not supported")),
    };
    Ok(texts.into_iter().map(Text::from).collect())
}

fn assignment(
    conversion: &mut Conversion,
    action: SourceSection<'_>,
    map: &str,
    verb: &str,
    key: &str,
) -> Result<Text, String> {
    let path = format!("{map}[{}]", quoted(key));
    let from = conversion.plain(action, "from_attribute").filter(|from| !from.is_empty());
    let from = from.map(|from| format!("{map}[{}]", quoted(&from)));
    let given = action.body.take("value").and_then(|entry| literal(&entry.value)).filter(|_| !looks_secret(key));
    let value =
        given.or(from.clone().map(Text::from)).ok_or("its value comes from another source, or may be a secret")?;
    let of_verb = [("insert", "=="), ("update", "!=")].into_iter().find(|(name, _)| verb == *name);
    let conditions = of_verb
        .map(|(_, sign)| format!("{path} {sign} nil"))
        .into_iter()
        .chain(from.map(|from| format!("{from} != nil")));
    let conditions = conditions.collect::<Vec<_>>().join(" and ");
    let end = if conditions.is_empty() { ")".to_owned() } else { format!(") where {conditions}") };
    Ok(Text::from(format!("set({path}, ")).join(value).join(end.into()))
}
