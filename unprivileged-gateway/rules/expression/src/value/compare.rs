//! Compares values by the rules of OTTL: values of different types are unequal and have no order, except for numbers.

use super::{MapBuilder, Value};
use crate::{Arena, Fault};
use std::cmp::Ordering;

impl<'a> Value<'a> {
    /// Returns `None` if the values have no order.
    #[inline]
    pub(crate) fn order(self, other: Value<'_>) -> Option<Ordering> {
        match (self, other) {
            (Value::Nil, Value::Nil) => Some(Ordering::Equal),
            (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(&right)),
            (Value::Int(left), Value::Int(right)) | (Value::Duration(left), Value::Duration(right)) => {
                Some(left.cmp(&right))
            }
            (Value::Int(left), Value::Double(right)) => (left as f64).partial_cmp(&right),
            (Value::Double(left), Value::Int(right)) => left.partial_cmp(&(right as f64)),
            (Value::Double(left), Value::Double(right)) => left.partial_cmp(&right),
            (Value::Text(left), Value::Text(right)) | (Value::Bytes(left), Value::Bytes(right)) => {
                Some(left.cmp(right))
            }
            (Value::Time(left), Value::Time(right)) => Some(left.unix_ns.cmp(&right.unix_ns)),
            _ => None,
        }
    }

    /// Implements `==`.
    #[inline]
    pub(crate) fn equals(self, other: Value<'a>, arena: &'a Arena) -> Result<bool, Fault> {
        match (self, other) {
            (Value::Id(_) | Value::List(_) | Value::Map(_), _) => self.is_same(other, arena),
            _ => Ok(self.order(other) == Some(Ordering::Equal)),
        }
    }

    /// Whether both have the same type and content. The order of keys does not matter.
    pub fn is_same(self, other: Value<'a>, arena: &'a Arena) -> Result<bool, Fault> {
        match (self, other) {
            (Value::Id(left), Value::Id(right)) => Ok(left == right),
            (Value::List(left), Value::List(right)) if left.len() == right.len() => {
                for (left, right) in left.items(arena)?.iter().zip(right.items(arena)?) {
                    if !left.is_same(*right, arena)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Value::Map(left), Value::Map(right)) if left.len() == right.len() => {
                let right = MapBuilder::of(right.pairs(arena)?, arena)?;
                for (key, left) in left.pairs(arena)? {
                    let Some(right) = right.get(key) else { return Ok(false) };
                    if !left.is_same(right, arena)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => Ok(self.kind() == other.kind() && self.order(other) == Some(Ordering::Equal)),
        }
    }
}
