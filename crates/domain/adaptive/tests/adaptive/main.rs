//! Tests the controllers through their public interface.

mod controllers;
mod item_failures;
mod triage;
