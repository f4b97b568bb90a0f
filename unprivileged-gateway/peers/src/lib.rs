//! TODO

pub mod cluster;
pub mod edge;
pub mod leave;
