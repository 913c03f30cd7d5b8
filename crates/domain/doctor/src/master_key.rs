//! Checks that all nodes have the master key that the cluster's secrets and backups need.

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::{Error, Warning};

use crate::facts::{BackupFacts, Facts};
use crate::findings::{Findings, counted};

const CREATE: &str = "Create one with `openssl rand -hex 32`, give it to all nodes, and keep a copy elsewhere. \
                      See \"Create a master key\" in docs/operations/recovery.md.";
const COPY: &str =
    "Give the node the cluster's key in `secrets.master_key_file`. During a rotation, all nodes need both.";

pub(crate) fn check(facts: &Facts) -> DoctorCheck {
    let mut findings = Findings::default();
    let keyed = || facts.backups().map(|(_, node)| node).filter(|node| !node.master_keys.is_empty());

    // The stored secrets show which key is the cluster's. Without any, the majority does.
    let agreeing = |node: &BackupFacts| keyed().filter(|other| agree(node, other)).count();
    let reference = keyed().max_by_key(|node| (node.unreadable_keys == 0, agreeing(node)));
    for (id, node) in facts.backups() {
        let (status, problem, advice) = match (&node.master_keys[..], reference) {
            ([], Some(_)) => (Error, "no master key, unlike other nodes".to_owned(), COPY),
            ([], None) if node.unreadable_keys > 0 => (Error, format!("no master key for {}", unreadable(node)), COPY),
            ([], None) if facts.is_trial() => continue,
            ([], None) => (Warning, "no master key, so every full backup fails".to_owned(), CREATE),
            _ if node.unreadable_keys > 0 => {
                (Error, format!("the master key is wrong: it does not decrypt {}", unreadable(node)), COPY)
            }
            (_, Some(reference)) if !agree(node, reference) => {
                (Error, "the master key differs from that of other nodes".to_owned(), COPY)
            }
            _ => continue,
        };
        findings.add(status, Some(id), &problem, advice);
    }

    let summary = match keyed().count() {
        0 if facts.is_trial() => "no master key, which is fine for a trial".to_owned(),
        0 => "no master key".to_owned(),
        nodes => format!("loaded on {}", counted(nodes as u64, "node")),
    };
    findings.finish("master_key", &summary)
}

/// Returns whether each node can decrypt what the other encrypts.
fn agree(one: &BackupFacts, other: &BackupFacts) -> bool {
    let opens = |reader: &BackupFacts, writer: &BackupFacts| {
        writer.master_keys.first().is_some_and(|key| reader.master_keys.contains(key))
    };
    opens(one, other) && opens(other, one)
}

fn unreadable(node: &BackupFacts) -> String {
    format!("the API key of {}", counted(node.unreadable_keys, "provider"))
}
