//! Pins the locations of encoding extension 7 with the placement that they produce, and the sharing of extension 9. Never
//! rewrite the fixtures.

use crate::location::Location;
use crate::sharing::Sharing;
use crate::state::{Change, ClusterState, Command, Identity};
use crate::view::View;
use bincode::config::legacy;
use bincode::serde::{decode_from_slice, encode_to_vec};

fn log() -> Vec<Command> {
    let founders = (1..=6).map(|node| (node, node.to_string())).collect();
    let identity = Identity { cluster: 1, secret: [0; 32], shards: 16, job_groups: 2, replication: 3, founders };
    let labels =
        [("eu", "a"), ("eu", "b"), ("us", "a"), ("us", "a"), ("eu", "c"), ("ap", ""), ("sa", "a"), ("us", "b")];
    let changes = (1..).zip(labels).flat_map(|(node, (region, zone))| {
        let introduce = Change::Introduce { node, peer: node.to_string(), http: String::new(), instance: 7 };
        [introduce, Change::Locate { node, instance: 7, location: Location::new(region, zone) }]
    });
    let commands = (0..).zip(changes.chain([Change::RemoveNode(2)])).map(|(id, change)| Command::Change(id, change));
    [Command::Found(identity)].into_iter().chain(commands).collect()
}

#[test]
fn stored_locations_decode_and_replay_to_the_same_placement() {
    let mut state = ClusterState::default();
    for command in log() {
        state.apply(&command);
    }
    let encoded = encode_to_vec((log(), &state), legacy()).expect("the state encodes");
    let fixture = std::fs::read("fixtures/locations-extensions-7.bin").expect("the fixture exists");
    assert_eq!(encoded, fixture);

    let ((_, stored), _): ((Vec<Command>, ClusterState), _) =
        decode_from_slice(&fixture, legacy()).expect("it decodes");
    assert_eq!(View::of(&stored), View::of(&state));
}

#[test]
fn stored_sharing_decodes_and_replays_to_the_same_state() {
    let founders = (1..=3).map(|node| (node, node.to_string())).collect();
    let identity = Identity { cluster: 1, secret: [0; 32], shards: 16, job_groups: 2, replication: 3, founders };
    let converted = vec![Command::Found(identity.clone()), Command::Change(1, Change::ShareGroups)];
    let replay = |log: Vec<Command>| {
        let mut state = ClusterState::default();
        for command in &log {
            state.apply(command);
        }
        (log, state)
    };
    let encoded = encode_to_vec([converted, vec![Command::FoundShared(identity)]].map(replay), legacy());
    let fixture = std::fs::read("fixtures/sharing-extensions-9.bin").expect("the fixture exists");
    assert_eq!(encoded.expect("the states encode"), fixture);

    let (stored, _): ([(Vec<Command>, ClusterState); 2], _) =
        decode_from_slice(&fixture, legacy()).expect("it decodes");
    assert_eq!(stored.map(|(_, state)| state.sharing()), [Sharing::Converted, Sharing::SinceFounding]);
}
