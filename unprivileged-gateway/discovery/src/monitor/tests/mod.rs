//! Monitors over a small cluster that fits on a page.

mod cases;
mod prometheus;
mod reference;
