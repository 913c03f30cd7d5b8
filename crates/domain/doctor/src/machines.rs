//! Checks clocks, disks and the network.

use std::time::Duration;

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::{Error, Warning};
use tollgate_text::duration;

use crate::facts::{Clocks, Disk, Facts, FileSystem};
use crate::findings::Findings;

/// Clocks that differ by more do not count toward the majority that sets calendar windows.
const MAX_SKEW: Duration = Duration::from_secs(1);

/// Disk usage in percent that is a warning, and that is an error. The built-in alert fires at the latter.
const FILLING: u64 = 80;
const FULL: u64 = 90;

/// Free space below which snapshots and new log files may not fit.
const MIN_FREE_BYTES: u64 = 256 << 20;

/// A sync time that no SSD needs.
const SLOW_SYNC: Duration = Duration::from_millis(10);

/// A request for a cold bucket is forwarded, waits for the commit in flight, and then for its own.
const SYNCS_PER_REQUEST: u32 = 2;
const ROUND_TRIPS_PER_REQUEST: u32 = 3;

pub(crate) fn clocks(clocks: &Clocks) -> DoctorCheck {
    let mut findings = Findings::default();
    let mut times_ms: Vec<i64> = clocks.readings_ms.iter().map(|(_, time_ms)| *time_ms).collect();
    times_ms.sort_unstable();
    let [earliest_ms, .., latest_ms] = times_ms[..] else {
        return findings.finish("clocks", "no other node to compare with");
    };

    let median_ms = times_ms[times_ms.len() / 2];
    for (id, time_ms) in &clocks.readings_ms {
        let offset = Duration::from_millis(time_ms.abs_diff(median_ms));
        let skew = offset.saturating_sub(clocks.uncertainty);
        if skew > MAX_SKEW / 4 {
            let direction = if *time_ms > median_ms { "ahead of" } else { "behind" };
            findings.add(
                if skew > MAX_SKEW { Error } else { Warning },
                Some(*id),
                &format!("the clock is {} {direction} the cluster's median", duration(offset)),
                "Run NTP on every node. Calendar windows, token expiry and certificates depend on the wall clock.",
            );
        }
    }
    if clocks.uncertainty > MAX_SKEW {
        findings.add(Warning, None, "the nodes responded too slowly to compare their clocks", "Retry under less load.");
    }
    let spread = Duration::from_millis(latest_ms.abs_diff(earliest_ms)) + clocks.uncertainty;
    findings.finish("clocks", &format!("at most {} apart", duration(spread)))
}

pub(crate) fn disks(facts: &Facts) -> DoctorCheck {
    const PERSIST: &str = "Stop the node, and move its data directory to a persistent volume.";
    let mut findings = Findings::default();
    let mut fullest = None;
    for (id, node) in &facts.nodes {
        let mut add = |status, problem: &str, advice| findings.add(status, Some(*id), problem, advice);
        let Disk { kind, used_bytes, free_bytes } = match &node.disk {
            Ok(disk) => *disk,
            Err(error) => {
                add(Error, &format!("cannot inspect the data directory: {error}"), "Check that its volume is mounted.");
                continue;
            }
        };

        let percent = used_bytes.saturating_mul(100) / used_bytes.saturating_add(free_bytes).max(1);
        fullest = fullest.max(Some(percent));
        if percent >= FILLING || free_bytes < MIN_FREE_BYTES {
            add(
                if percent >= FULL { Error } else { Warning },
                &format!("the disk is {percent}% full, with {} MiB free", free_bytes >> 20),
                "Grow the volume or free other space. Never delete files in the data directory.",
            );
        }
        match kind {
            FileSystem::Memory => add(Warning, "the data directory is in memory, so a reboot loses it", PERSIST),
            FileSystem::Overlay => add(Warning, "the data directory is lost with its container", PERSIST),
            FileSystem::Persistent => {}
        }
    }
    findings.finish("disks", &fullest.map_or("not measured".to_owned(), |percent| format!("at most {percent}% full")))
}

pub(crate) fn sync(facts: &Facts) -> DoctorCheck {
    let mut findings = Findings::default();
    for (id, node) in &facts.nodes {
        let mut add = |status, problem: String, advice| findings.add(status, Some(*id), &problem, advice);
        let timeout = node.commit_timeout;
        match &node.sync {
            Err(error) => add(
                Error,
                format!("cannot write to the data directory: {error}"),
                "Check the volume's free space and permissions, and the kernel log.",
            ),
            Ok(time) if *time > timeout / SYNCS_PER_REQUEST => add(
                Error,
                format!("a sync takes {}, too long for the commit timeout of {}", duration(*time), duration(timeout)),
                "Use a faster disk, or set `cluster.deadline` to a longer timeout.",
            ),
            Ok(time) if *time > SLOW_SYNC => add(
                Warning,
                format!("a sync takes {}, which delays new buckets and permits", duration(*time)),
                "Use an SSD that no other busy service writes to.",
            ),
            Ok(_) => {}
        }
    }
    let slowest = facts.nodes.iter().filter_map(|(_, node)| node.sync.as_ref().ok()).max();
    findings.finish(
        "sync",
        &slowest.map_or("not measured".to_owned(), |time| format!("{} on the slowest disk", duration(*time))),
    )
}

pub(crate) fn network(facts: &Facts) -> DoctorCheck {
    let mut findings = Findings::default();
    for (id, node) in &facts.nodes {
        for (peer, _) in facts.nodes.iter().filter(|(peer, _)| node.unreachable.contains(peer)) {
            let advice = "Open the peer port between all nodes, and check `cluster.advertise`.";
            findings.add(Error, Some(*id), &format!("no contact with node {peer}, which is running"), advice);
        }
        if let Some(time) = node.round_trip.filter(|time| *time > node.deadline / ROUND_TRIPS_PER_REQUEST) {
            findings.add(
                Error,
                Some(*id),
                &format!(
                    "a round trip takes {}, too long for the deadline of {}",
                    duration(time),
                    duration(node.deadline)
                ),
                "Remove `cluster.deadline` and `cluster.round_trip`, so that the deadline follows the measured time.",
            );
        }
    }
    let longest = facts.nodes.iter().filter_map(|(_, node)| node.round_trip).max();
    findings.finish(
        "network",
        &longest.map_or("no round trip measured".to_owned(), |time| format!("round trips of up to {}", duration(time))),
    )
}
