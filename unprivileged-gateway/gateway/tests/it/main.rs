//! Tests the gateway's library, and the rules of the project.

mod broken_config;
mod config;
mod kubernetes;
mod project_rules;
mod remote_write;
