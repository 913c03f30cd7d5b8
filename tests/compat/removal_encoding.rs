//! Pins the stored bytes of encoding extension 8: the cancellation of a node's removal. Never rewrite this constant.

use tollgate_metadata::state::Change;

use crate::sizing_encoding::read;

const ENTRY: &str = "0b140000000200000000000000";

#[test]
fn the_encoding_of_a_cancelled_removal_is_stable() {
    assert!(matches!(read::<Change>(ENTRY), Change::CancelRemoval(2)));
}
