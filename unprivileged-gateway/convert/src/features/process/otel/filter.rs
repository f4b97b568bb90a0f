//! Converts the processor `filter`, in its forms with OTTL and in the older one with `include` and `exclude`.

use super::matchers::selected;
use super::statements::{Group, error_mode, groups, is_valid, written};
use super::{ProcessorContext, singular};
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::ottl;
use crate::features::process::scope::Scope;
use crate::graph::{Action, Signal, Tests};
use crate::yaml_output::{Map, Yaml};

const FIX: &str = "add them as stages to `process`, or filter these records in the application";

impl ProcessorContext<'_> {
    pub(super) fn filter(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let of_spans = part.below("spans").filter(|_| self.signal == Signal::Traces);
        for own in part.below(self.signal.word()).into_iter().chain(of_spans) {
            match selected(conversion, own, self.signal) {
                Ok(None) => {}
                Ok(Some(kept)) => {
                    let only_excluded = kept.strip_prefix("not ").map(str::to_owned);
                    let dropped = only_excluded.unwrap_or_else(|| format!("not ({kept})"));
                    self.drop(
                        conversion,
                        part,
                        Group { statements: vec![(own.at, dropped.into())], ..Group::default() },
                    );
                }
                Err(why) => conversion.lost(part, own.at, format!("its {} are not filtered: {why}", self.signal), FIX),
            }
            for entry in own.body.0.iter().filter(|entry| !["include", "exclude"].contains(&entry.name.as_str())) {
                let statements = conversion.texts(own, &entry.name).into_iter().map(|text| (entry.at, text)).collect();
                let context = Some(entry.name.replace("log_record", "log"));
                self.drop(conversion, part, Group { context, statements, ..Group::default() });
            }
        }
        for entry in part.body.all(&format!("{}_conditions", singular(self.signal))) {
            for group in groups(entry, "conditions") {
                self.drop(conversion, part, group);
            }
        }
    }

    /// The statements of the group are the conditions.
    fn drop(self, conversion: &mut Conversion, part: SourceSection<'_>, group: Group) {
        let mut valid = Vec::new();
        let mut failed = Vec::new();
        for (at, text) in &group.statements {
            // A destination cannot have a context, and its conditions are combined with those of other filters.
            let of_branch =
                || text.plain().and_then(ottl::conditions).filter(|_| group.context.as_deref() != Some("spanevent"));
            match self.scope {
                Scope::Records(_)
                    if is_valid(self.signal, group.context.as_deref(), std::slice::from_ref(text), None) =>
                {
                    valid.push(written(text))
                }
                Scope::Records(_) => failed.push(*at),
                Scope::Branch(_) => match of_branch() {
                    Some(alternatives) => {
                        self.drop_from_branch(conversion, SourceSection { at: *at, ..part }, alternatives)
                    }
                    None => failed.push(*at),
                },
            }
        }
        if let Some(at) = failed.first() {
            let what = format!("some conditions for {} are not supported ({} in total)", self.signal, failed.len());
            conversion.lost(part, *at, what, FIX);
        }
        if !valid.is_empty() {
            let mut keys = Map::default();
            keys.put_if_set("context", group.context.as_ref().map(Yaml::word));
            keys.put_if_set("error_mode", group.error_mode.as_ref().map(Yaml::word).or_else(|| error_mode(part)));
            keys.put("drop", Yaml::List(valid));
            self.write(conversion, part, &Tests::new(), &Action::Ottl(keys));
        }
    }

    fn drop_from_branch(self, conversion: &mut Conversion, part: SourceSection<'_>, alternatives: Vec<Tests>) {
        for tests in alternatives {
            self.write(conversion, part, &Tests::new(), &Action::Drop(tests));
        }
    }
}
