//! Tests of `deploy/`: each part is checked by the real tools, and run with the real binary.

#[path = "../harness/example_provider.rs"]
mod example_provider;
#[path = "../harness/mod.rs"]
mod harness;
#[path = "../e2e/node.rs"]
#[expect(dead_code, reason = "the end-to-end tests use the rest of it")]
mod node;

mod chart;
mod compose;
mod container;
mod dashboard;
mod debian;
mod dockerfile;
mod examples;
mod expression;
mod files;
mod image;
mod manifests;
mod network;
mod pods;
mod prometheus;
mod rules;
mod scraped;
mod script;
mod systemd;
mod tools;
