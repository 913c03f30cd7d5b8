//! Phases of the comparison. Each prints rows of the table as `name: value`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise, statvfs};
use rustix::time::{ClockId, clock_gettime};

use crate::phase_command;
use crate::queue::{MESSAGES_A_BATCH, Queue, parse_bounds};
use crate::store::Result;

const READS: usize = 5000;

const KILLS: usize = 20;

pub(crate) fn run(phase: &str, store: &str, folder: &Path, gigabytes: f64) -> Result<()> {
    match phase {
        "fill" => fill(store, folder, gigabytes),
        "kill" => kill(store, folder, gigabytes),
        "write" => write_until_killed(store, folder, gigabytes),
        "churn" => churn(store, folder),
        "full-disk" => full_disk(store, folder),
        _ => Err(format!("unknown phase: {phase}").into()),
    }
}

/// Inserts all messages, and reads some.
fn fill(store: &str, folder: &Path, gigabytes: f64) -> Result<()> {
    let mut queue = Queue::open(store, folder)?;
    let start = Instant::now();
    while queue.gigabytes() < gigabytes {
        queue.insert_part()?;
    }
    let (seconds, stored) = (start.elapsed().as_secs_f64(), queue.gigabytes());
    let size = settled_size(folder)?;
    println!("Inserts, synced every 64 MiB: {:.0} MB/s", stored * 1e3 / seconds);
    println!("CPU time per GB inserted: {:.1} s", cpu_seconds() / stored);
    println!("Size on disk, {stored:.1} GB of messages: {size:.1} GB");

    forget_cached(folder)?;
    println!("Random reads from disk, p50 / p99: {}", read_latency(&queue)?);
    println!("Peak memory, inserts and reads: {}", memory_at_most()?);
    Ok(())
}

fn read_latency(queue: &Queue) -> Result<String> {
    let mut random = fastrand::Rng::with_seed(0);
    let mut latencies = Vec::new();
    for _ in 0..READS {
        let number = random.u64(queue.first..queue.next);
        let start = Instant::now();
        let is_right = queue.is_right(number)?;
        latencies.push(start.elapsed().as_micros());
        assert!(is_right, "message {number} differs");
    }
    latencies.sort_unstable();
    Ok(format!("{} / {} µs", latencies[READS / 2], latencies[READS * 99 / 100]))
}

/// Kills a process that inserts and deletes, and looks at what it leaves.
fn kill(store: &str, folder: &Path, gigabytes: f64) -> Result<()> {
    let mut random = fastrand::Rng::with_seed(0);
    let mut openings = Vec::new();
    let mut intact = 0;
    for _ in 0..KILLS {
        let mut writer =
            phase_command("write", store, folder, &gigabytes.to_string())?.stdout(Stdio::piped()).spawn()?;
        let mut synced = BufReader::new(writer.stdout.take().ok_or("no output")?).lines();
        let opened = synced.next().ok_or("the writer did not start")?;
        thread::sleep(Duration::from_millis(random.u64(..3000)));
        writer.kill()?;
        writer.wait()?;
        let (first, next) = parse_bounds(&synced.last().unwrap_or(opened)?)?;

        let start = Instant::now();
        let queue = Queue::open(store, folder)?;
        openings.push(start.elapsed().as_millis());
        intact += usize::from(queue.first >= first && queue.next >= next && queue.is_whole()?);
    }
    openings.sort_unstable();
    println!("Intact after kill -9 while writing (synced data present, transactions atomic): {intact} of {KILLS}");
    println!("Time to reopen, median / maximum: {} / {} ms", openings[KILLS / 2], openings[KILLS - 1]);
    Ok(())
}

/// Inserts and deletes in turns, and prints the bounds whenever they are durable.
fn write_until_killed(store: &str, folder: &Path, gigabytes: f64) -> Result<()> {
    let mut queue = Queue::open(store, folder)?;
    loop {
        println!("{}", queue.bounds());
        if queue.gigabytes() < gigabytes {
            queue.insert_part()?;
        } else {
            queue.delete_part()?;
        }
    }
}

/// Replaces all messages batch by batch, then deletes all.
fn churn(store: &str, folder: &Path) -> Result<()> {
    let mut queue = Queue::open(store, folder)?;
    let rounds = (queue.next - queue.first).div_ceil(MESSAGES_A_BATCH);
    let mut largest: f64 = 0.0;
    let start = Instant::now();
    for _ in 0..rounds {
        queue.insert_batch()?;
        queue.delete_batch()?;
        largest = largest.max(size_on_disk(folder)?);
    }
    let seconds = start.elapsed().as_secs_f64() / rounds as f64;
    println!("Churn, a batch of 200 MB inserted and another deleted: {seconds:.1} s");
    println!("Size on disk under churn, peak / final: {largest:.1} / {:.1} GB", settled_size(folder)?);

    while queue.first < queue.next {
        queue.delete_batch()?;
    }
    println!("Size on disk after deleting everything: {:.2} GB", settled_size(folder)?);
    let start = Instant::now();
    queue.store.compact()?;
    let seconds = start.elapsed().as_secs_f64();
    println!("Size on disk, compacted: {:.2} GB after {seconds:.1} s", settled_size(folder)?);
    println!("Peak memory, churn: {}", memory_at_most()?);
    Ok(())
}

/// Fills a small disk, makes room, and looks whether the store takes messages again.
fn full_disk(store: &str, folder: &Path) -> Result<()> {
    let row = format!("Recovers from a full disk without a restart ({store})");
    let disk = folder.with_file_name("stores-full-disk");
    fs::create_dir_all(&disk)?;
    if !Command::new("mount").args(["-t", "tmpfs", "-o", "size=512m", "tmpfs"]).arg(&disk).status()?.success() {
        println!("{row}: not measured, needs permission to mount");
        return Ok(());
    }
    let ballast = disk.join("ballast");
    fs::write(&ballast, vec![1; 256 << 20])?;

    // A store that waits needs somebody else to make room.
    let (watched, removed) = (disk.clone(), ballast.clone());
    thread::spawn(move || {
        while statvfs(&watched).is_ok_and(|disk| disk.f_bavail * disk.f_frsize > 1 << 20) {
            thread::sleep(Duration::from_millis(10));
        }
        thread::sleep(Duration::from_secs(1));
        fs::remove_file(removed)
    });

    let mut queue = Queue::open(store, &disk.join("store"))?;
    let mut synced = 0;
    let mut insert = || {
        queue.insert_entry()?;
        queue.store.sync()?;
        synced = queue.next;
        Ok(())
    };
    while ballast.exists() && insert().is_ok() {}
    while ballast.exists() {
        thread::sleep(Duration::from_millis(10));
    }
    let outcome: Result<()> = (0..100).try_for_each(|_| insert());

    drop(queue);
    let queue = Queue::open(store, &disk.join("store"))?;
    let kept =
        if queue.next >= synced && queue.is_whole()? { "synced data is intact" } else { "synced messages are lost" };
    match outcome {
        Ok(()) => println!("{row}: yes, {kept}"),
        Err(error) => println!("{row}: no ({error}); after reopening, {kept}"),
    }
    drop(queue);
    Command::new("umount").arg(&disk).status()?;
    Ok(fs::remove_dir(&disk)?)
}

/// GB that a folder takes, once nothing has changed it for some seconds.
fn settled_size(folder: &Path) -> Result<f64> {
    let mut sizes = vec![size_on_disk(folder)?];
    while sizes.len() < 5 {
        thread::sleep(Duration::from_secs(1));
        let size = size_on_disk(folder)?;
        sizes.retain(|earlier| *earlier == size);
        sizes.push(size);
    }
    Ok(sizes[0])
}

fn size_on_disk(folder: &Path) -> Result<f64> {
    // Stores delete files in the background.
    let files = files(folder)?.into_iter().filter_map(|file| file.metadata().ok());
    Ok(files.map(|file| file.blocks() as f64 * 512.0 / 1e9).sum())
}

/// Has the operating system drop what it keeps of the files in memory.
fn forget_cached(folder: &Path) -> Result<()> {
    for path in files(folder)? {
        let file = File::open(path)?;
        file.sync_all()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.push(path);
        }
    }
    Ok(found)
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn memory_at_most() -> Result<String> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
    let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(format!("{} MiB", kilobytes / 1024))
}
