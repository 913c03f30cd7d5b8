//! Stores and expires uploaded batch input files.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, StoreError, Table};

use crate::batch::MAX_BATCH_BYTES;
use crate::command::{Applied, Refusal};
use crate::ids::FileId;
use crate::timer::Timer;
use crate::transaction::Transaction;

/// Files, newest first.
const FILES: Table<FileId, File> = Table::new(25);
/// File contents, in parts.
const PARTS: Table<(FileId, u32), Bytes> = Table::new(26);
/// Total size of all files, in bytes.
pub(crate) const TOTAL: Table<u8, u64> = Table::new(27);

/// Total file size per tenant, in bytes.
const OF_TENANTS: Table<String, u64> = Table::new(29);

/// Maximum total file size per job group and per tenant, in bytes.
const MAX_TOTAL_BYTES: u64 = 10 << 30;
const MAX_TENANT_BYTES: u64 = 2 << 30;

/// Idle time after which an upload counts as abandoned.
const UPLOAD_PAUSE_MS: i64 = 60 * 60 * 1_000;

/// Maximum number of file parts that one log entry removes.
const REMOVED_AT_ONCE: usize = 100;

/// The metadata of a file upload.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewFile {
    /// The ID, chosen by the uploading node.
    pub id: FileId,
    /// The client-supplied file name.
    pub name: String,
    /// The tenant that owns the file.
    pub tenant: String,
    /// The uploader's labels.
    pub labels: BTreeMap<String, String>,
    /// Retention in milliseconds. The value sent with the last part applies.
    pub life_ms: i64,
}

/// A stored file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct File {
    /// Name, tenant and labels from its upload.
    pub uploaded: NewFile,
    /// Creation time, in Unix milliseconds.
    pub created_unix_ms: i64,
    /// Size in bytes.
    pub bytes: u64,
    /// Number of stored parts.
    pub parts: u32,
    /// Whether the upload is complete. Clients cannot see an incomplete file.
    pub is_complete: bool,
    /// Time of the last upload activity, on the group's clock.
    pub(crate) touched_ms: i64,
}

/// Appends a part to a file upload.
pub(crate) fn append(
    transaction: &mut Transaction<'_>,
    new: &NewFile,
    part: u32,
    bytes: &Bytes,
    is_last: bool,
) -> Result<Applied, StoreError> {
    let known = FILES.get(transaction.read(), &new.id)?;
    let mut file = match known {
        Some(file) => file,
        None if part == 0 => {
            transaction.after(UPLOAD_PAUSE_MS, &Timer::AgeFile(new.id))?;
            File {
                uploaded: new.clone(),
                created_unix_ms: transaction.time.unix_ms,
                bytes: 0,
                parts: 0,
                is_complete: false,
                touched_ms: 0,
            }
        }
        None => return Ok(Applied::Refused(Refusal::UnknownFile)),
    };
    // This is a retry of a proposal whose response was lost.
    if part < file.parts {
        return Ok(Applied::Done);
    }
    if part > file.parts || file.is_complete {
        return Ok(Applied::Refused(Refusal::NotExpected));
    }

    let (added, total) = (bytes.len() as u64, TOTAL.get(transaction.read(), &0)?.unwrap_or_default());
    if file.bytes + added > MAX_BATCH_BYTES {
        return Ok(Applied::Refused(Refusal::FileTooLarge));
    }
    let tenant = &new.tenant;
    let of_tenant = OF_TENANTS.get(transaction.read(), tenant)?.unwrap_or_default() + added;
    if total + added > MAX_TOTAL_BYTES || of_tenant > MAX_TENANT_BYTES {
        return Ok(Applied::Refused(Refusal::TooManyFiles));
    }
    TOTAL.put(transaction.store, &0, &(total + added))?;
    OF_TENANTS.put(transaction.store, tenant, &of_tenant)?;
    PARTS.put(transaction.store, &(new.id, part), bytes)?;
    file.bytes += added;
    file.parts += 1;
    file.is_complete = is_last;
    file.uploaded.life_ms = new.life_ms;
    file.touched_ms = transaction.time.now_ms;
    FILES.put(transaction.store, &new.id, &file)?;
    Ok(Applied::Done)
}

/// Removes a file if it has expired or its upload was abandoned.
pub(crate) fn age(transaction: &mut Transaction<'_>, id: FileId) -> Result<(), StoreError> {
    let Some(file) = FILES.get(transaction.read(), &id)? else { return Ok(()) };
    let life_ms = if file.is_complete { file.uploaded.life_ms } else { UPLOAD_PAUSE_MS };
    let left_ms = file.touched_ms + life_ms - transaction.time.now_ms;
    if left_ms > 0 { transaction.after(left_ms, &Timer::AgeFile(id)) } else { remove(transaction, id) }
}

/// Deletes a file at a client's request.
pub(crate) fn delete(transaction: &mut Transaction<'_>, id: FileId) -> Result<Applied, StoreError> {
    if FILES.get(transaction.read(), &id)?.is_none() {
        return Ok(Applied::Refused(Refusal::UnknownFile));
    }
    remove(transaction, id)?;
    Ok(Applied::Done)
}

/// Removes a file and incrementally deletes its parts.
pub(crate) fn remove(transaction: &mut Transaction<'_>, id: FileId) -> Result<(), StoreError> {
    if let Some(file) = FILES.get(transaction.read(), &id)? {
        FILES.remove(transaction.store, &id)?;
        let tenant = file.uploaded.tenant;
        let left = OF_TENANTS.get(transaction.read(), &tenant)?.unwrap_or_default().saturating_sub(file.bytes);
        if left > 0 {
            OF_TENANTS.put(transaction.store, &tenant, &left)?;
        } else {
            OF_TENANTS.remove(transaction.store, &tenant)?;
        }
    }
    let page = PARTS.page(transaction.read(), &id, None, REMOVED_AT_ONCE)?;
    let bytes: u64 = page.iter().map(|(_, bytes)| bytes.len() as u64).sum();
    for (key, _) in &page {
        PARTS.remove(transaction.store, key)?;
    }
    transaction.work += page.len();
    let total = TOTAL.get(transaction.read(), &0)?.unwrap_or_default();
    TOTAL.put(transaction.store, &0, &total.saturating_sub(bytes))?;
    if page.len() < REMOVED_AT_ONCE { Ok(()) } else { transaction.after(0, &Timer::RemoveFile(id)) }
}

/// Returns a file. Incomplete uploads are hidden.
pub(crate) fn file(store: &dyn Read, id: FileId) -> Result<Option<File>, StoreError> {
    Ok(FILES.get(store, &id)?.filter(|file| file.is_complete))
}

/// Lists up to `most` files after `after`, newest first.
pub(crate) fn files(store: &dyn Read, after: Option<FileId>, most: usize) -> Result<Vec<File>, StoreError> {
    let page = FILES.page(store, &(), after.as_ref(), most)?;
    Ok(page.into_iter().map(|(_, file)| file).collect())
}

/// A part of a file.
pub(crate) fn part(store: &dyn Read, id: FileId, part: u32) -> Result<Option<Bytes>, StoreError> {
    PARTS.get(store, &(id, part))
}

/// Sums the sizes of all stored parts, to audit the size counter.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn stored_bytes(store: &dyn Read) -> Result<u64, StoreError> {
    let mut bytes = 0;
    PARTS.scan(store, &(), None, |_, part| {
        bytes += part.len() as u64;
        std::ops::ControlFlow::Continue(())
    })?;
    Ok(bytes)
}
