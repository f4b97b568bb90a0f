//! Tests profiles against a generated decoder.

mod built;
mod external;
mod official;
