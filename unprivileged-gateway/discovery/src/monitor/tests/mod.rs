//! Tests of monitors on a small cluster.

mod cases;
mod prometheus;
mod reference;
