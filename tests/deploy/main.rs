//! Tests of `deploy/`: each part is checked by the real tools, and run with the real binary.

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
mod workflows;
