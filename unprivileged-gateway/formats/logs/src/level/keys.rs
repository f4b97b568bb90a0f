//! The keys under which records have their level, and the choice among several of them.
//!
//! A name goes before a number, and an earlier key of [`KEYS`] before a later one.

use crate::level_names::{Scale, of_number, of_value};

/// A usual key, and the scale of its numbers if it has only one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    scale: Option<Scale>,
}

const fn key(name: &'static str, scale: Option<Scale>) -> Key {
    Key { name, scale }
}

pub(crate) static KEYS: [Key; 15] = [
    key("level", None),
    key("lvl", None),
    key("levelname", None),
    key("level_name", None),
    key("log.level", None),
    key("LogLevel", Some(Scale::Dotnet)),
    key("@l", None),
    key("record.level.name", None),
    key("severity_text", None),
    key("detected_level", None),
    key("severity", None),
    key("severity_number", Some(Scale::Opentelemetry)),
    key("severityNumber", Some(Scale::Opentelemetry)),
    key("levelno", Some(Scale::Python)),
    key("level_value", Some(Scale::Logback)),
];
const DOTNET: usize = 5;
const SEVERITY: usize = 10;

/// Returns the position of a key in [`KEYS`]. Case and punctuation are ignored, so `@level` and `SeverityText` match.
#[inline]
pub(crate) fn position(key: &[u8]) -> Option<usize> {
    // Most keys of an object end here.
    key.iter().find(|byte| byte.is_ascii_alphanumeric()).filter(|first| b"lsd".contains(&(**first | 0x20)))?;
    match key {
        b"level" => return Some(0),
        b"LogLevel" => return Some(DOTNET),
        _ => {}
    }
    // `LOG_LEVEL=debug` is an environment variable.
    if key.contains(&b'_') && !key.iter().any(u8::is_ascii_lowercase) {
        return None;
    }
    let mut buffer = [0; 16];
    let mut len = 0;
    for letter in letters(key) {
        *buffer.get_mut(len)? = letter;
        len += 1;
    }
    let normal = &buffer[..len];
    let may_be_known = matches!(
        normal,
        [b'l'] | [b'l', b'e' | b'v', ..] | [b'l', b'o', b'g', b'l', ..] | [b's' | b'd', b'e', b'v' | b't', ..]
    );
    may_be_known.then(|| KEYS.iter().position(|known| letters(known.name.as_bytes()).eq(normal.iter().copied())))?
}

fn letters(key: &[u8]) -> impl Iterator<Item = u8> {
    key.iter().filter(|byte| byte.is_ascii_alphanumeric()).map(u8::to_ascii_lowercase)
}

/// Returns the level of a value, and whether it is a number. `position` is that of its key, if that is a usual one.
#[inline]
pub(crate) fn read(position: Option<usize>, value: &[u8], scale: Option<Scale>) -> Option<(&'static str, bool)> {
    let (b'0'..=b'9' | b'-') = value.first()? else { return Some((of_value(value)?, false)) };
    let of_key = || match (position?, value) {
        // Below 8, syslog's reading is the safer one, because it makes no error a trace.
        (SEVERITY, [b'8' | b'9'] | [b'1', _] | [b'2', b'0'..=b'4']) => Some(Scale::Opentelemetry),
        (SEVERITY, [_, _, _]) => Some(Scale::Google),
        (position, _) => KEYS[position].scale,
    };
    Some((of_number(value, scale.or_else(of_key))?, true))
}

/// The best of the levels that the keys of one record have shown so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Best(Option<((bool, u8), &'static str)>);

impl Best {
    /// Adds what [`read`] has returned for the key at this position.
    #[inline]
    pub(crate) fn offer(&mut self, position: usize, level: &'static str, is_number: bool) {
        let rank = (is_number, position as u8);
        if self.0.is_none_or(|(best, _)| rank < best) {
            self.0 = Some((rank, level));
        }
    }

    /// Whether no other key can be better.
    #[inline]
    pub(crate) fn is_final(self) -> bool {
        matches!(self.0, Some(((false, 0), _)))
    }

    /// Returns the level and its key.
    #[inline]
    pub(crate) fn get(self) -> Option<(&'static str, &'static str)> {
        self.0.map(|((_, position), level)| (level, KEYS[usize::from(position)].name))
    }
}
