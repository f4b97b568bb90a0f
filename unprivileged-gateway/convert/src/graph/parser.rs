//! The form of a parser that all source formats fill, and its translation to a `parse` section.
//!
//! The old programs do nothing that they are not told to do, so every default of `parse` that the old pipeline did not
//! ask for is switched off.

use crate::yaml_output::{Map, Yaml};

/// The maximum numbers of labels and of metadata that the gateway accepts in one `parse`.
const LABELS_MAX: usize = 8;
const METADATA_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Format {
    Json,
    Logfmt,
    Regex(String),
}

/// What a field becomes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Role {
    Line,
    Level,
    /// The time, in the first of the layouts that fits. Without a zone, a time that has none is local.
    Time {
        layouts: Vec<String>,
        zone: Option<String>,
    },
    TraceId,
    SpanId,
    Label(String),
    Metadata(String),
}

impl Role {
    /// Returns the key of `parse`, and the name below it. A parser has one field for each.
    pub(crate) fn slot(&self) -> (&'static str, Option<&str>) {
        match self {
            Role::Line => ("line", None),
            Role::Level => ("level", None),
            Role::Time { .. } => ("time", None),
            Role::TraceId => ("trace_id", None),
            Role::SpanId => ("span_id", None),
            Role::Label(name) => ("labels", Some(name)),
            Role::Metadata(name) => ("metadata", Some(name)),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Parser {
    pub(crate) format: Format,
    /// The field or label that is parsed instead of the line.
    pub(crate) source: Option<String>,
    /// The roles, each with its field.
    pub(crate) roles: Vec<(Role, String)>,
    /// Whether every field becomes metadata.
    pub(crate) stores_all: bool,
    /// Whether a later stage refers to one of its fields.
    pub(crate) is_read: bool,
}

impl Parser {
    pub(crate) fn new(format: Format, source: Option<String>) -> Parser {
        Parser { format, source, roles: Vec::new(), stores_all: false, is_read: false }
    }

    pub(crate) fn has_effect(&self) -> bool {
        self.stores_all || self.is_read || !self.roles.is_empty()
    }

    /// Returns whether it may change the line, or the label or metadata of this name.
    pub(crate) fn changes(&self, name: &str) -> bool {
        self.roles.iter().any(|(role, _)| match role {
            Role::Line => name == "line",
            role => role.slot().1 == Some(name),
        })
    }

    /// Returns the position in `roles` of the role that fills the same key.
    pub(crate) fn rival(&self, role: &Role) -> Option<usize> {
        self.roles.iter().position(|(other, _)| other.slot() == role.slot())
    }

    /// Returns whether the field can get this role without displacing another one or exceeding a limit.
    pub(crate) fn accepts(&self, role: &Role, field: &str) -> bool {
        let count = self.roles.iter().filter(|(other, _)| other.slot().0 == role.slot().0).count();
        match (self.rival(role).map(|at| &self.roles[at]), role) {
            (None, Role::Label(_)) => count < LABELS_MAX,
            (None, Role::Metadata(_)) => count < METADATA_MAX && !self.stores_all,
            (None, _) => true,
            (Some((Role::Time { zone: before, .. }, of)), Role::Time { zone, .. }) => of == field && before == zone,
            (Some((_, of)), _) => of == field,
        }
    }

    /// Gives a field a role that the parser [accepts](Self::accepts).
    pub(crate) fn assign(&mut self, role: &Role, field: &str) {
        match (self.rival(role).map(|at| &mut self.roles[at].0), role) {
            (None, _) => self.roles.push((role.clone(), field.to_owned())),
            // Of two stages that can both read the time, the later one prevailed.
            (Some(Role::Time { layouts: before, .. }), Role::Time { layouts, .. }) => {
                before.retain(|layout| !layouts.contains(layout));
                before.splice(..0, layouts.iter().cloned());
            }
            (Some(_), _) => {}
        }
    }
}

/// Returns a `parse` section. Without a parser it reads no field.
pub(crate) fn parse_section(parser: Option<&Parser>) -> Map {
    let mut out = Map::default();
    let Some(parser) = parser else {
        out.put("format", Yaml::word("none"));
        return out;
    };
    out.put_if_set("source", parser.source.as_deref().map(Yaml::text));
    match &parser.format {
        Format::Json => out.put("format", Yaml::word("json")),
        Format::Logfmt => out.put("format", Yaml::word("logfmt")),
        Format::Regex(regex) => out.put("regex", Yaml::text(regex.as_str())),
    }
    for key in ["time", "level", "trace_id", "span_id"] {
        out.put(key, Yaml::word("off"));
    }
    for (role, field) in &parser.roles {
        let field = Yaml::text(field.as_str());
        match (role, role.slot()) {
            (Role::Time { layouts, zone }, (key, _)) => out.put(key, time(field, layouts, zone.as_deref())),
            (_, (key, Some(name))) => out.at(&[key]).put(name, field),
            (_, (key, None)) => out.put(key, field),
        }
    }
    out.put_if_set("metadata", parser.stores_all.then(|| Yaml::word("all")));
    out
}

fn time(field: Yaml, layouts: &[String], zone: Option<&str>) -> Map {
    let mut out = Map::default();
    out.put("field", field);
    match layouts {
        [only] => out.put("layout", Yaml::text(only.as_str())),
        _ => out.put("layouts", Yaml::List(layouts.iter().map(|layout| Yaml::text(layout.as_str())).collect())),
    }
    let needs_zone = layouts.iter().any(|layout| layout != "rfc3339" && !layout.starts_with("unix"));
    out.put_if_set("zone", zone.filter(|_| needs_zone).map(Yaml::text));
    out
}
