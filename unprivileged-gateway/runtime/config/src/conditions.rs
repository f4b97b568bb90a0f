//! The notation of `where` and `drop`, in stages and in destinations; the crate `expression` compiles it.

use crate::unit::FreeText;
use process::Comparison::{AtLeast, AtMost, Equal, Greater, Less};
use process::{FieldTest, Selector};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The keys whose value may be further conditions.
pub(crate) const OPERATORS: [&str; 3] = ["any", "all", "not"];

/// The conditions that select records. They are stored with a destination's progress, so their form must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Conditions {
    /// All of them must hold.
    Fields(BTreeMap<String, Condition>),
    /// A search, or a condition in OTTL.
    Text(String),
    /// One of them must hold.
    List(Vec<Conditions>),
}

/// A regular expression, or a map of comparisons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Condition {
    Regex(#[schemars(with = "FreeText")] String),
    Comparisons(
        #[serde(deserialize_with = "from_map")]
        #[schemars(with = "Comparisons")]
        Comparisons,
    ),
    /// The value of one of the [`OPERATORS`].
    #[schemars(skip)]
    Nested(Conditions),
}

/// Serde also reads a struct from a list, which would turn a list of conditions into bounds.
fn from_map<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Comparisons, D::Error> {
    let map = serde_json::Map::deserialize(deserializer)?;
    serde_json::from_value(map.into()).map_err(serde::de::Error::custom)
}

impl Default for Conditions {
    fn default() -> Conditions {
        Conditions::Fields(BTreeMap::new())
    }
}

impl JsonSchema for Conditions {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Conditions".into()
    }

    /// Nested conditions are left open, because not every reader of the schema can follow a recursion.
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let operators = format!("^({})$", OPERATORS.join("|"));
        schemars::json_schema!({
            "format": "conditions",
            "anyOf": [
                {
                    "type": "object",
                    "patternProperties": { operators: {} },
                    "additionalProperties": generator.subschema_for::<Condition>(),
                },
                { "type": "string" },
                { "type": "array", "items": { "type": ["string", "object"] } },
            ],
        })
    }
}

impl Conditions {
    /// Whether every record is selected, because nothing is written.
    pub fn is_empty(&self) -> bool {
        matches!(self, Conditions::Fields(fields) if fields.is_empty())
    }

    /// Whether this is a map with that key.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        matches!(self, Conditions::Fields(fields) if fields.contains_key(key))
    }

    pub(crate) fn without(&self, keys: &[String]) -> Conditions {
        let mut rest = self.clone();
        if let Conditions::Fields(fields) = &mut rest {
            fields.retain(|key, _| !keys.contains(key));
        }
        rest
    }

    /// `key` is their place in the configuration, for messages.
    pub fn selector(&self, key: &str) -> Selector {
        match self {
            Conditions::Fields(_) => Selector::All(self.parts(key)),
            Conditions::Text(_) | Conditions::List(_) => Selector::Any(self.parts(key)),
        }
    }

    fn parts(&self, key: &str) -> Vec<Selector> {
        match self {
            Conditions::Fields(fields) => {
                fields.iter().map(|(name, condition)| condition.selector(format!("{key}.{name}"), name)).collect()
            }
            Conditions::Text(text) => vec![Selector::Text { key: key.to_owned(), text: text.clone() }],
            Conditions::List(items) => {
                items.iter().enumerate().map(|(at, item)| item.selector(&format!("{key}.{at}"))).collect()
            }
        }
    }
}

impl Condition {
    fn selector(&self, key: String, name: &str) -> Selector {
        let test = match (self.clone(), name) {
            (Condition::Nested(nested), "any") => return Selector::Any(nested.parts(&key)),
            (Condition::Nested(nested), "all") => return Selector::All(nested.parts(&key)),
            (Condition::Nested(nested), _) => return Selector::Not(Box::new(nested.selector(&key))),
            (Condition::Regex(expression), _) => expression.as_str().into(),
            (Condition::Comparisons(Comparisons { gt, ge, lt, le, eq, not }), _) => {
                let bounds = [(Greater, gt), (AtLeast, ge), (Less, lt), (AtMost, le), (Equal, eq)];
                let bounds =
                    bounds.into_iter().filter_map(|(comparison, bound)| Some((comparison, bound?.into_text())));
                FieldTest { matches: None, not, bounds: bounds.collect() }
            }
        };
        Selector::Field { key, name: name.to_owned(), test }
    }
}

/// Conditions on one field, which must all hold. A bound is a number, or a duration such as `250ms`. A value that is
/// not of the same kind satisfies no bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Comparisons {
    /// The value is greater than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt: Option<Bound>,
    /// The value is greater than or equal to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ge: Option<Bound>,
    /// The value is less than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt: Option<Bound>,
    /// The value is less than or equal to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub le: Option<Bound>,
    /// The value is numerically equal to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eq: Option<Bound>,
    /// The value does not match this regular expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<FreeText>")]
    pub not: Option<String>,
}

/// A number or a duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Bound {
    Number(serde_json::Number),
    Text(String),
}

impl JsonSchema for Bound {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Bound".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": ["string", "number"] })
    }
}

impl Bound {
    pub(crate) fn into_text(self) -> String {
        match self {
            Bound::Number(number) => number.to_string(),
            Bound::Text(text) => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_texts_below_an_operator_holds_conditions_and_no_bounds() {
        let conditions: Conditions = serde_json::from_str(r#"{ "any": [ "a == 1", "b" ], "c": { "gt": 1 } }"#).unwrap();
        let Conditions::Fields(fields) = conditions else { panic!("{conditions:?}") };
        assert!(matches!(&fields["any"], Condition::Nested(Conditions::List(items)) if items.len() == 2));
        assert!(matches!(&fields["c"], Condition::Comparisons(_)));
    }
}
