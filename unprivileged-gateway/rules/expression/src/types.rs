//! The types of values, which are known for many expressions before any record is read.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// The type is known only when a record is read.
    Any,
    Nil,
    Bool,
    Int,
    Double,
    Text,
    Bytes,
    Id,
    List,
    Map,
    Time,
    Duration,
    Messages,
}

impl Type {
    pub const fn described(self) -> &'static str {
        match self {
            Type::Any => "a value of an attribute",
            Type::Nil => "nil",
            Type::Bool => "a boolean",
            Type::Int => "an integer",
            Type::Double => "a floating-point number",
            Type::Text => "a string",
            Type::Bytes => "bytes",
            Type::Id => "an ID",
            Type::List => "a list",
            Type::Map => "a map",
            Type::Time => "a time",
            Type::Duration => "a duration",
            Type::Messages => "a list of events, links or points",
        }
    }
}
