//! Alerts of real processes, told to real receivers: whatever fails, each receiver is told once, by one node, and no secret is said.

mod mail;
mod scene;

mod alertmanager;
mod breaches;
mod crashes;
mod disks;
mod floods;
mod hanging;
mod partitions;
mod reload;
mod secrets;
mod silences;
