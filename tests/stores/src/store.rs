//! Configures each store for the records of a job group: one writer, bounded memory and periodic syncs.

use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use fjall::config::PartitioningPolicy;
use fjall::{CompressionType, KeyspaceCreateOptions, KvSeparationOptions, PersistMode};
use redb::{
    BackendError, CompactionMode, Database, Durability, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition,
};

pub(crate) type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

/// Memory for what was read, and in fjall once more for what is to be written.
const CACHE_BYTES: usize = 16 << 20;

/// A change of one record.
pub(crate) enum Change {
    Put(String, Vec<u8>),
    Delete(String),
}

pub(crate) trait Store {
    /// Makes all changes in one transaction, which need not be durable yet.
    fn apply(&self, changes: Vec<Change>) -> Result<()>;

    /// Makes all earlier transactions durable.
    fn sync(&self) -> Result<()>;

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>>;

    /// Gives free space back to the file system.
    fn compact(&mut self) -> Result<()>;
}

/// Opens the store of that name, or makes it.
pub(crate) fn open(name: &str, folder: &Path) -> Result<Box<dyn Store>> {
    fs::create_dir_all(folder)?;
    Ok(match name {
        "redb" => Box::new(Redb::open(folder, true)?),
        "redb, plain file" => Box::new(Redb::open(folder, false)?),
        "fjall" => Box::new(Fjall::open(folder)?),
        _ => return Err(format!("unknown store: {name}").into()),
    })
}

struct Redb(Database);

impl Redb {
    fn open(folder: &Path, waits_for_space: bool) -> Result<Self> {
        let path = folder.join("records.redb");
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
        let database = if waits_for_space {
            let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
            builder.create_with_backend(WaitingFile(file))?
        } else {
            builder.create(path)?
        };

        // Reads need the table to be there. After a commit without quick repair, a crash would leave a file that takes long to open.
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        transaction.open_table(RECORDS)?;
        transaction.commit()?;
        Ok(Self(database))
    }
}

impl Store for Redb {
    fn apply(&self, changes: Vec<Change>) -> Result<()> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut table = transaction.open_table(RECORDS)?;
        for change in changes {
            match change {
                Change::Put(key, value) => drop(table.insert(key.as_bytes(), &value[..])?),
                Change::Delete(key) => drop(table.remove(key.as_bytes())?),
            }
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    fn sync(&self) -> Result<()> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::Immediate)?;
        transaction.set_quick_repair(true);
        Ok(transaction.commit()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let table = self.0.begin_read()?.open_table(RECORDS)?;
        Ok(table.get(key.as_bytes())?.map(|value| value.value().to_vec()))
    }

    fn compact(&mut self) -> Result<()> {
        self.0.compact(CompactionMode::Balanced)?;
        Ok(())
    }
}

/// A file whose writes wait while the disk is full, as `RetryingFile` of crates/cluster/storage does.
#[derive(Debug)]
struct WaitingFile(File);

impl WaitingFile {
    fn until_it_fits(action: impl Fn() -> io::Result<()>) -> Result<(), BackendError> {
        loop {
            match action() {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    std::thread::sleep(Duration::from_millis(100));
                }
                result => return result.map_err(BackendError::Io),
            }
        }
    }
}

impl StorageBackend for WaitingFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Self::until_it_fits(|| self.0.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Self::until_it_fits(|| self.0.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Self::until_it_fits(|| self.0.write_all_at(data, offset))
    }
}

struct Fjall {
    database: fjall::Database,
    records: fjall::Keyspace,
}

impl Fjall {
    fn open(folder: &Path) -> Result<Self> {
        // The messages here cannot be compressed, so that trying would only cost time. With fewer threads, what is to be written piles up in
        // memory while all of them are busy.
        let database = fjall::Database::builder(folder)
            .cache_size(CACHE_BYTES as u64)
            .worker_threads(4)
            .manual_journal_persist(true)
            .journal_compression(CompressionType::None)
            .open()?;
        let records = database.keyspace("records", || {
            let separation = KvSeparationOptions::default().compression(CompressionType::None);
            // Whole indexes and filters of large tables would not fit into the cache.
            KeyspaceCreateOptions::default()
                .max_memtable_size(CACHE_BYTES as u64)
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
                .with_kv_separation(Some(separation))
        })?;
        Ok(Self { database, records })
    }
}

impl Store for Fjall {
    fn apply(&self, changes: Vec<Change>) -> Result<()> {
        let mut batch = self.database.batch();
        for change in changes {
            match change {
                Change::Put(key, value) => batch.insert(&self.records, key, value),
                Change::Delete(key) => batch.remove(&self.records, key),
            }
        }
        Ok(batch.commit()?)
    }

    fn sync(&self) -> Result<()> {
        Ok(self.database.persist(PersistMode::SyncData)?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.records.get(key)?.map(|value| value.to_vec()))
    }

    fn compact(&mut self) -> Result<()> {
        // Files that a compaction replaced are deleted by a later one, and only after other writes.
        for _ in 0..3 {
            self.records.insert("compacted", "")?;
            self.records.rotate_memtable_and_wait()?;
            self.records.major_compact()?;
        }
        Ok(())
    }
}
