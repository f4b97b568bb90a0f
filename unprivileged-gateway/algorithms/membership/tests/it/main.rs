//! Tests the ring against recorded vectors, and the membership on a simulated network.

mod fuzz;
mod ring;
mod simulated;
