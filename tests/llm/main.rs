//! Tests the LLM proxy on real nodes with the example provider, over plain HTTP and through the providers' Python SDKs.

mod faults;
mod limits;
mod packages;
mod records;
mod routes;
mod secrets;
mod sharing;
