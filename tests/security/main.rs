//! Attacks on real processes, as somebody makes them who can reach a port.

mod browsers;
mod certificates;
mod https;
mod intruder;
mod isolation;
mod joining;
mod lanes;
mod peers;
mod single;
mod tokens;
