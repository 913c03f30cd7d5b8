//! Security tests of real node processes. The threat model is an attacker who can reach a node's ports.

mod browsers;
mod certificates;
mod console;
mod doctor;
mod first_token;
mod https;
mod intruder;
mod isolation;
mod joining;
mod lanes;
mod peers;
mod ports;
mod single;
mod tokens;
