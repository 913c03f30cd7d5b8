//! Calls to AI providers through real nodes: to the example provider, by curl's means and by the providers' own Python packages.

mod faults;
mod limits;
mod packages;
mod records;
mod routes;
mod secrets;
mod sharing;
