//! The values of `format`.

use crate::formats::FormatId;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::sync::LazyLock;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Auto,
    Json,
    Logfmt,
    Text,
    None,
    NginxAccess,
    ApacheAccess,
    Docker,
    Known(FormatId),
}

impl Format {
    fn all() -> impl Iterator<Item = Format> {
        use Format::{ApacheAccess, Auto, Docker, Json, Logfmt, NginxAccess, Text};
        let built_in = [Auto, Json, Logfmt, Text, Format::None, Docker, NginxAccess, ApacheAccess];
        built_in.into_iter().chain(FormatId::all().map(Format::Known))
    }

    pub fn named(name: &str) -> Option<Format> {
        Format::all().find(|format| format.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Format::Auto => "auto",
            Format::Json => "json",
            Format::Logfmt => "logfmt",
            Format::Text => "text",
            Format::None => "none",
            Format::NginxAccess => "nginx_access",
            Format::ApacheAccess => "apache_access",
            Format::Docker => "docker",
            Format::Known(format) => format.entry().name,
        }
    }
}

static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| Format::all().map(Format::name).collect());

impl Serialize for Format {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Format {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Format, D::Error> {
        let name = String::deserialize(deserializer)?;
        Format::named(&name).ok_or_else(|| serde::de::Error::unknown_variant(&name, &NAMES))
    }
}

impl JsonSchema for Format {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Format".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "enum": *NAMES })
    }
}
