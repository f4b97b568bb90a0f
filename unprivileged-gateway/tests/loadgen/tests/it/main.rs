//! Tests the load generator against its own sink, and the sink against recorded responses.

mod own_sink;
mod recorded_responses;
