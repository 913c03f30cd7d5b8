//! Derives the default of `max_memory` from machine and cgroup limits.

use std::path::Path;

/// Returns the default `max_memory`: a quarter of available memory. Snapshots copy the buckets, and requests need
/// memory too.
pub(crate) fn default_max_memory() -> u64 {
    available(|path| std::fs::read_to_string(path).ok()).map_or(u64::MAX, |bytes| bytes / 4)
}

/// Returns half of available memory. A larger snapshot would not fit beside its decoded state.
pub(crate) fn largest_snapshot() -> u64 {
    default_max_memory().saturating_mul(2)
}

/// Returns the minimum of physical memory and the limits of all enclosing cgroups, in bytes (proc(5), cgroups(7)).
fn available(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1_024)
    });

    let mut limits = Vec::from_iter(machine);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, group, file) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", group, "memory.max"),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", group, "memory.limit_in_bytes"),
            _ => continue,
        };
        let files =
            Path::new(group.trim_start_matches('/')).ancestors().map(|group| Path::new(root).join(group).join(file));
        limits.extend(files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()));
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_of_the_machine_and_all_enclosing_cgroups_counts() {
        for (groups, file, limit, expected) in [
            ("0::/a/b", "/sys/fs/cgroup/a/b/memory.max", "max\n", 8_192),
            ("0::/a/b", "/sys/fs/cgroup/a/memory.max", "500\n", 500),
            ("0::/", "/sys/fs/cgroup/memory.max", "600\n", 600),
            ("5:cpu:/\n4:memory:/docker/1", "/sys/fs/cgroup/memory/memory.limit_in_bytes", "700\n", 700),
            ("4:memory:/", "/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n", 8_192),
        ] {
            let files = [("/proc/meminfo", "MemTotal:    8 kB\n"), ("/proc/self/cgroup", groups), (file, limit)];
            let read = |path: &Path| {
                files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(available(read), Some(expected), "{file}");
        }
    }
}
