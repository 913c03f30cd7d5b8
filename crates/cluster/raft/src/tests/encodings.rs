//! Decoding errors, and the members in stored data.

use bincode::error::DecodeError::LimitExceeded;
use bytes::Bytes;
use tollgate_storage::{LogBatch, Storage};

use super::harness::{GROUP, Node, commit, run};
use crate::codec::{self, DecodeError};
use crate::offline;
use crate::type_config::Payload;

#[test]
fn a_decoding_error_names_its_cause() {
    assert!(matches!(codec::decode::<u8>(&codec::encode(&7_u32)), Err(DecodeError::Trailing { extra: 3 })));
    assert!(matches!(codec::decode::<u8>(&[4, 7]), Err(DecodeError::Version { found: 4 })));
    assert!(matches!(codec::decode::<u8>(&[]), Err(DecodeError::Empty)));
}

#[test]
fn a_small_state_cannot_declare_a_huge_length() {
    assert!(matches!(
        codec::decode_state::<Bytes>(&codec::encode(&(2_u64 << 30))),
        Err(DecodeError::Malformed(LimitExceeded))
    ));
}

#[test]
fn logs_show_the_size_of_a_command_instead_of_its_content() {
    assert_eq!(format!("{0}, {0:?}", Payload("secret".into())), "6 bytes, 6 bytes");
}

#[tokio::test(start_paused = true)]
async fn stored_members_come_from_the_latest_entry_or_else_from_the_snapshot() {
    let node = Node::new();
    let members = async || offline::members(&*node.storage, GROUP).await.expect("the data is readable");
    assert_eq!(members().await, [].into());

    let group = node.found(2).await;
    group.change_members(&[1, 2].into(), &[3].into()).await.expect("all nodes respond");
    assert_eq!(members().await, [1, 2, 3].into());

    commit(&group, 70_000).await;
    group.compact(true).await;
    run(&group, 50).await;
    let mut batch = LogBatch::new();
    batch.purge_to(GROUP, group.applied_index());
    node.storage.write(batch).await.expect("the log is writable");
    assert_eq!(members().await, [1, 2, 3].into());
}
