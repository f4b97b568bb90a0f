//! Tests the codecs of metrics against generated decoders and the recorded results of Prometheus.

mod client_model;
mod expositions;
mod fuzz;
mod incoming;
mod protobuf_scrape;
mod relabel;
mod remote_write;
mod series;
mod series_to_otlp;
mod spans;
mod translate;
