//! Why an expression cannot be used.

use super::EXPRESSION_BYTES_MAX;

const KIB_MAX: usize = EXPRESSION_BYTES_MAX / 1024;

/// Each message is phrased to follow the expression, as in `has ...`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("is longer than {KIB_MAX} KiB; split it into several stages")]
    SearchTooLong,
    #[error("is longer than {KIB_MAX} KiB and is not a plain list of words; split it into several rules")]
    PatternTooLong,
    /// RE2 would not accept the expression. `why` names the construct and the fix.
    #[error("{why}")]
    Syntax { why: String },
    #[error("cannot be compiled: {why}")]
    Unsupported { why: String },
    #[error("needs too much memory when compiled; use fewer repetitions, or split the rules into several lists")]
    TooLarge,
}
