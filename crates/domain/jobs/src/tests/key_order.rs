//! Tests that messages with one key run in submission order.

use super::*;

#[test]
fn priorities_do_not_reorder_a_key() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), vec![keyed(5, 0), keyed(1, 0), keyed(3, 0)]);
    group.submit(new_batch(2, "ann"), vec![keyed(1, 0)]);
    assert_eq!(group.drain(), [(1, 0), (1, 1), (1, 2), (2, 0)]);
}

#[test]
fn a_delay_blocks_the_later_messages_of_its_key() {
    for (batch_ms, message_ms) in [(HOUR, 0), (0, HOUR)] {
        let mut group = Group::new(QueueSettings::default());
        group.submit(NewBatch { delay_ms: batch_ms, ..new_batch(1, "ann") }, vec![keyed(3, message_ms)]);
        group.submit(new_batch(2, "ann"), vec![keyed(3, 0)]);
        group.submit(new_batch(3, "bob"), vec![keyed(3, 0)]);
        assert_eq!(group.drain(), [(3, 0)]);
        assert!(group.details(1, 0).waiting_reason.contains("not_before"));
        assert!(group.details(2, 0).waiting_reason.contains(&batch(1).message(0).to_string()));
        group.pass(HOUR);
        assert_eq!(group.drain(), [(1, 0), (2, 0)]);
    }
}

#[test]
fn cancelled_messages_and_incomplete_uploads_do_not_block_a_key() {
    for cancel in [Change::Cancel(batch(2)), Change::CancelMessage(batch(2).message(0))] {
        let mut group = Group::new(QueueSettings::default());
        group.make(Change::Submit {
            batch: Box::new(new_batch(1, "ann")),
            messages: vec![keyed(3, 0)],
            completion: None,
        });
        group.submit(new_batch(2, "ann"), vec![keyed(3, HOUR)]);
        group.submit(new_batch(3, "ann"), vec![keyed(3, 0)]);
        assert_eq!(group.drain(), []);
        group.make(cancel);
        assert_eq!(group.drain(), [(3, 0)]);
    }
}

#[test]
fn base_entries_replay_in_priority_order() {
    let mut group = Group { replays_base_log: true, ..Group::new(QueueSettings::default()) };
    group.submit(new_batch(1, "ann"), vec![keyed(5, 0), keyed(1, 0)]);
    assert_eq!(group.drain(), [(1, 1), (1, 0)]);
}
