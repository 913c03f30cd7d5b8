//! The public items and Cargo features of the library crates.
//!
//! The recorded sources and the current ones are both read with syn, so nothing is compiled. Types are compared as they
//! are written, after imports and re-exports are resolved.

mod items;
mod macros;
mod names;
mod sources;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;

use tollgate_test_support::repository;

use self::names::Names;
use self::sources::Sources;
use crate::fixture::{Fixture, replaced};
use crate::surface::{assert_compatible, assert_reported};

const ARCHIVE: &str = "rust-sources.tar.xz";

/// The folders in `crates` that users depend on.
const PUBLIC: [&str; 4] = ["api", "client", "middleware", "limiter"];

/// Those, and the crates whose items they re-export in any version.
const READ: [&str; 5] = ["api", "client", "middleware", "limiter", "labels"];

fn read(folder: &Path) -> Sources {
    Sources::read(folder, &READ, &|_, text| text)
}

fn breaks(recorded: &Sources, current: &Sources) -> Vec<String> {
    let recorded = Names::new(recorded, &PUBLIC, &BTreeSet::new());
    let current = Names::new(current, &PUBLIC, &recorded.preferred());
    items::surface(&recorded).breaks_in(&items::surface(&current))
}

#[test]
fn public_items_are_compatible() {
    let current = read(&repository("crates"));
    for fixture in Fixture::ALL {
        assert_compatible("the Rust API", fixture.0, &breaks(&read(fixture.unpack(ARCHIVE).path()), &current));
    }
}

/// The sources do not show auto traits, so the compiler checks them for the types that cross threads.
const _: () = {
    const fn crosses_threads<T: Send + Sync>() {}
    crosses_threads::<tollgate_client::Client>();
    crosses_threads::<tollgate_client::ClusterClient>();
    crosses_threads::<tollgate_client::blocking::Client>();
    crosses_threads::<tollgate_client::blocking::ClusterClient>();
    crosses_threads::<tollgate_client::Error>();
    crosses_threads::<tollgate_client::Options>();
    crosses_threads::<tollgate_limiter::Leader>();
    crosses_threads::<tollgate_limiter::Limits>();
    crosses_threads::<tollgate_limiter::State>();
};

/// A file, text in it, and its replacement.
type Edit = (&'static str, &'static str, &'static str);

/// The breaks that edits of the recorded sources cause.
fn planted(edits: &[Edit]) -> Vec<String> {
    let (folder, applied) = (Fixture::BASELINE.unpack(ARCHIVE), Cell::new(0));
    let edit = |path: &Path, text: String| {
        let edits = edits.iter().filter(|(file, ..)| path.ends_with(file)).inspect(|_| applied.set(applied.get() + 1));
        edits.fold(text, |text, (_, from, to)| replaced(&text, from, to))
    };
    let changed = Sources::read(folder.path(), &READ, &edit);
    assert_eq!(applied.get(), edits.len(), "an edit names a file that is not read");
    breaks(&read(folder.path()), &changed)
}

#[test]
fn planted_breaks_are_reported() {
    let cases: [(Edit, &str); 12] = [
        (("client/src/lib.rs", "pub use pipeline::", "use pipeline::"), "tollgate_client::Pipeline"),
        (("labels/src/selector.rs", "pub label:", "label:"), "field tollgate_limiter::Selector.label: String"),
        (
            ("api/src/settle.rs", "pub charged: u64", "pub charged: u32"),
            "field tollgate_api::SettleAnswer.charged: u64",
        ),
        (("api/src/token.rs", "    Jobs,", ""), "variant tollgate_api::TokenScope::Jobs"),
        (("api/src/token.rs", "pub enum", "#[non_exhaustive] pub enum"), "tollgate_api::TokenScope is exhaustive"),
        (("api/src/token.rs", "Clone, ", ""), "tollgate_api::TokenList implements Clone"),
        (
            ("api/src/token.rs", "pub tokens:", "more: u8, pub tokens:"),
            "tollgate_api::TokenList can be written as a literal",
        ),
        (("api/src/period.rs", "FromStr for", "Other for"), "tollgate_api::Period implements FromStr"),
        (
            ("client/src/blocking/calls.rs", "end_silence(id: u64)", "end_silence(id: u32)"),
            "fn tollgate_client::blocking::Api<T>::end_silence(&self, u64)->Result<(), tollgate_client::Error> for all <T:tollgate_client::Target>",
        ),
        (
            ("limiter/src/clock.rs", "use std::time::Duration", "use jiff::SignedDuration as Duration"),
            "fn tollgate_limiter::ClockReading::since_epoch(self)->std::time::Duration",
        ),
        (("middleware/Cargo.toml", "default = [\"axum\"]", ""), "tollgate_middleware has the feature axum by default"),
        (
            ("limiter/src/lib.rs", "pub use zone", "#[cfg(feature = \"planted\")] pub use zone"),
            "tollgate_limiter::Zone",
        ),
    ];
    let required = ("client/src/target.rs", "'static {", "'static { fn more();");

    let breaks = planted(&[&cases.map(|(edit, _)| edit)[..], &[required]].concat());
    cases.iter().for_each(|(_, item)| assert_reported(&breaks, &format!("removed or changed: {item}")));
    assert_reported(&breaks, "new: tollgate_client::Target::more must be implemented");
}

#[test]
fn a_conditional_derive_counts_only_if_its_feature_is_on_by_default() {
    let edit = |path: &Path, text: String| {
        if path.ends_with("api/Cargo.toml") { replaced(&text, "default = [\"openapi\"]", "") } else { text }
    };
    let changed = Sources::read(&repository("crates"), &READ, &edit);
    let breaks = breaks(&read(Fixture::BASELINE.unpack(ARCHIVE).path()), &changed);
    assert_reported(&breaks, "removed or changed: tollgate_api::TokenList implements ToSchema");
}

#[test]
fn additions_and_private_changes_pass() {
    let breaks = planted(&[
        ("api/src/token.rs", "    Jobs,", "Jobs, More,"),
        ("api/src/token.rs", "pub tokens:", "pub more: u8, pub tokens:"),
        ("api/src/token.rs", "TokenAnswer", "TokenResponse"),
        (
            "api/src/lib.rs",
            "pub use token::{TokenAnswer,",
            "pub use token::{TokenResponse, TokenResponse as TokenAnswer,",
        ),
        ("client/src/blocking/calls.rs", "end_silence(id: u64)", "more() -> (); end_silence(silence: u64)"),
        ("client/src/target.rs", "'static {", "'static { fn more() {}"),
        ("limiter/src/clock.rs", "anchor_mono_ns", "origin_ns"),
        ("limiter/src/clock.rs", "(self) -> Duration", "(self) -> std::time::Duration"),
        (
            "limiter/src/clock.rs",
            "pub fn start(now: ClockReading) -> Self",
            "pub const fn start(now: ClockReading) -> ShardClock",
        ),
        ("middleware/Cargo.toml", "default = [\"axum\"]", "default = [\"axum\", \"more\"]\nmore = []"),
    ]);
    assert_reported(&breaks, "");
}

#[test]
fn the_loss_of_a_later_item_is_reported() {
    let [later, baseline] = [Fixture::EXTENDED, Fixture::BASELINE].map(|fixture| read(fixture.unpack(ARCHIVE).path()));
    assert_reported(&breaks(&later, &baseline), "removed or changed: tollgate_client::BatchFile");
}
