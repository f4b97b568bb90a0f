//! Serde and schema forms of sizes, durations and addresses; `model::quantity` parses them.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Defines a string type that appears in the schema as `format`, and that `validate` checks.
macro_rules! text_format {
    ($(#[$doc:meta])* $name:ident, $format:literal) => {
        $(#[$doc])*
        pub struct $name;
        impl JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }
            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "format": $format })
            }
        }
    };
}
text_format!(
    /// Schema of a byte count.
    SizeText,
    "size"
);
text_format!(
    /// Schema of a time span.
    DurationText,
    "duration"
);
text_format!(
    /// Schema of an address to listen on.
    AddressText,
    "address"
);
text_format!(
    /// Schema of an address to listen on, or `off`.
    AddressOrOffText,
    "address-or-off"
);
text_format!(
    /// Schema of a file or directory name.
    PathText,
    "path"
);
text_format!(
    /// Schema of a file or directory name that may be empty.
    PathOrEmptyText,
    "path-or-empty"
);
text_format!(
    /// Schema of a text that may be empty.
    FreeText,
    "free"
);
text_format!(
    /// Schema of a secret.
    SecretText,
    "secret"
);

/// `#[serde(with = "unit::size")]` on a `u64` of bytes.
pub mod size {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    pub fn serialize<S: Serializer>(bytes: &u64, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&model::quantity::print_size(*bytes))
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<u64, D::Error> {
        model::quantity::parse_size(&String::deserialize(d)?)
            .map_err(|_| D::Error::custom("expected a size with a unit"))
    }
}

/// `#[serde(with = "unit::size_if_set")]` on an `Option<u64>` of bytes.
pub mod size_if_set {
    use serde::{Deserializer, Serialize, Serializer};
    pub fn serialize<S: Serializer>(bytes: &Option<u64>, s: S) -> Result<S::Ok, S::Error> {
        bytes.map(model::quantity::print_size).serialize(s)
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<u64>, D::Error> {
        super::size::deserialize(d).map(Some)
    }
}

/// `#[serde(with = "unit::duration_if_set")]` on an `Option<Duration>`.
pub mod duration_if_set {
    use serde::{Deserializer, Serialize, Serializer};
    use std::time::Duration;
    pub fn serialize<S: Serializer>(duration: &Option<Duration>, s: S) -> Result<S::Ok, S::Error> {
        duration.map(model::quantity::print_duration).serialize(s)
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Duration>, D::Error> {
        super::duration::deserialize(d).map(Some)
    }
}

/// `#[serde(with = "unit::duration")]` on a `Duration`.
pub mod duration {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;
    pub fn serialize<S: Serializer>(duration: &Duration, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&model::quantity::print_duration(*duration))
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Duration, D::Error> {
        model::quantity::parse_duration(&String::deserialize(d)?)
            .map_err(|_| D::Error::custom("expected a duration with a unit"))
    }
}

/// `#[serde(with = "unit::duration_list")]` on a `Vec<Duration>`.
pub mod duration_list {
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;
    #[derive(Deserialize)]
    struct Item(#[serde(with = "super::duration")] Duration);
    pub fn serialize<S: Serializer>(list: &[Duration], s: S) -> Result<S::Ok, S::Error> {
        s.collect_seq(list.iter().copied().map(model::quantity::print_duration))
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<Duration>, D::Error> {
        Ok(Vec::<Item>::deserialize(d)?.into_iter().map(|item| item.0).collect())
    }
}

/// `#[serde(with = "unit::durations")]` on a map from signal to `Duration`.
pub mod durations {
    use model::signal::Signal;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::collections::BTreeMap;
    use std::time::Duration;
    pub fn serialize<S: Serializer>(map: &BTreeMap<Signal, Duration>, s: S) -> Result<S::Ok, S::Error> {
        s.collect_map(map.iter().map(|(signal, duration)| (signal, model::quantity::print_duration(*duration))))
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<BTreeMap<Signal, Duration>, D::Error> {
        let texts = BTreeMap::<Signal, String>::deserialize(d)?;
        let parse = |text: &str| {
            model::quantity::parse_duration(text).map_err(|_| D::Error::custom("expected a duration with a unit"))
        };
        texts.iter().map(|(signal, text)| Ok((*signal, parse(text)?))).collect()
    }
}

/// `#[serde(with = "unit::address")]` on a `SocketAddr`.
pub mod address {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::net::SocketAddr;
    pub fn serialize<S: Serializer>(address: &SocketAddr, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(address)
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<SocketAddr, D::Error> {
        model::quantity::parse_address(&String::deserialize(d)?)
            .ok_or_else(|| D::Error::custom("expected an address and port"))
    }
}

/// `#[serde(with = "unit::address_if_set")]` on an `Option<SocketAddr>`.
pub mod address_if_set {
    use serde::{Deserializer, Serialize, Serializer};
    use std::net::SocketAddr;
    pub fn serialize<S: Serializer>(address: &Option<SocketAddr>, s: S) -> Result<S::Ok, S::Error> {
        address.map(|address| address.to_string()).serialize(s)
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<SocketAddr>, D::Error> {
        super::address::deserialize(d).map(Some)
    }
}

/// `#[serde(with = "unit::address_or_off")]` on an `Option<SocketAddr>`; `off` is `None`.
pub mod address_or_off {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::net::SocketAddr;
    pub fn serialize<S: Serializer>(address: &Option<SocketAddr>, s: S) -> Result<S::Ok, S::Error> {
        match address {
            Some(address) => s.collect_str(address),
            None => s.serialize_str("off"),
        }
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<SocketAddr>, D::Error> {
        let text = String::deserialize(d)?;
        match text.as_str() {
            "off" => Ok(None),
            text => model::quantity::parse_address(text)
                .map(Some)
                .ok_or_else(|| D::Error::custom("expected an address and port")),
        }
    }
}

/// `#[serde(with = "unit::path_or_empty")]` on an `Option<PathBuf>`; the empty text is `None`.
pub mod path_or_empty {
    use serde::{Deserialize, Deserializer, Serializer};
    use std::path::PathBuf;
    pub fn serialize<S: Serializer>(path: &Option<PathBuf>, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(&path.as_deref().unwrap_or("".as_ref()).display())
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<PathBuf>, D::Error> {
        Ok(Some(PathBuf::deserialize(d)?).filter(|path| !path.as_os_str().is_empty()))
    }
}

/// Deserialises labels and omits those with an empty value, which an unset variable may produce.
pub(super) fn filled_labels<'de, D: serde::Deserializer<'de>>(d: D) -> Result<BTreeMap<String, String>, D::Error> {
    let labels: BTreeMap<String, String> = serde::Deserialize::deserialize(d)?;
    Ok(labels.into_iter().filter(|(_, value)| !value.is_empty()).collect())
}
