//! Data that commit dbef14d wrote, in encoding 3, is migrated at start. `encoding_3/record.py` recorded the fixtures.

mod crashes;
mod disk;
mod fixture;
mod in_process;
mod processes;
