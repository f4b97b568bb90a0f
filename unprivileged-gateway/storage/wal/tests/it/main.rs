//! Tests the WAL through its public interface, mostly on a simulated disk.

mod basics;
mod cutoff;
mod damage;
mod direct_io;
mod failing_disk;
mod full_disk;
mod golden;
mod hand_over;
mod index;
mod inspect;
mod lost_segments;
mod model;
mod power_cuts;
mod read_errors;
mod sim;
mod space;
mod threads;
