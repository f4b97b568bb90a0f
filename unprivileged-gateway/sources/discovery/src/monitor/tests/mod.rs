//! Tests of monitors on a small cluster.

mod cases;
mod custom;
mod endpoints;
mod prometheus;
mod reference;
