//! Names for what comes in: the pod behind a request, a log file or a stack, as the Kubernetes watch knows it.
//!
//! A registry office with one book ([`Pods`]) and three counters: requests over OTLP ([`otlp`]), lines of containers ([`lines`]) and
//! stacks ([`stacks`]). What is known when something comes in is written beside it into the log and never changed: a retry and a
//! restart send the same bytes, whatever has become of the pod. Weakness: what comes before its pod is known stays nameless; only lines
//! and the first moments of a start are waited with.

pub mod lines;
mod names;
pub mod otlp;
pub mod stacks;
