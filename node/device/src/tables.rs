//! The memory of shared tables: one sealed anonymous file for each version, which all devices of a node map without a copy.
//!
//! ```text
//!   TableBuffer::new ── bytes_mut ── finish (seal, validate) ── SharedTable ── Device::put_table ── Control::LoadTable
//! ```
//!
//! The package of an uploaded type takes the same way, and is bound to `TYPE_SLOT`.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::ptr::NonNull;
use std::sync::Arc;

use ringfleet_actor::loaded::Loaded;
use ringfleet_actor::{FieldType, TableData, TableDescriptor};
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, fcntl_get_seals, fstat, ftruncate, memfd_create};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};

/// Neither the size nor the contents can change any more.
const SEALS: SealFlags = SealFlags::SHRINK.union(SealFlags::GROW).union(SealFlags::WRITE).union(SealFlags::SEAL);
/// Freeing more takes too long for the worker or pump that happens to hold the last reference.
const FREED_IN_PLACE_BYTES_MAX: usize = 4 << 20;

/// A mapping of a whole file. An empty file has none.
#[derive(Debug)]
struct Mapping {
    base: NonNull<u8>,
    bytes: usize,
}

// SAFETY: plain memory, which is written only through `&mut TableBuffer`.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    fn new(file: &OwnedFd, bytes: usize, access: ProtFlags, flags: MapFlags) -> io::Result<Self> {
        if bytes == 0 {
            return Ok(Self { base: NonNull::dangling(), bytes });
        }
        // SAFETY: a new mapping at an address of the kernel's choice overlaps nothing.
        let base = unsafe { mmap(std::ptr::null_mut(), bytes, access, flags, file, 0)? };
        Ok(Self { base: NonNull::new(base.cast()).ok_or(io::ErrorKind::OutOfMemory)?, bytes })
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        if self.bytes > 0 {
            // SAFETY: the mapping is ours, and nothing borrows it any more.
            let _ = unsafe { munmap(self.base.as_ptr().cast(), self.bytes) };
        }
    }
}

/// A file with all [`SEALS`], and its read-only mapping. `None` only while it is dropped.
#[derive(Debug)]
struct Sealed(Option<(Mapping, OwnedFd)>);

impl Sealed {
    fn map(file: OwnedFd, bytes: usize, flags: MapFlags) -> io::Result<Arc<Self>> {
        // Linux before 6.7 refuses a shared mapping of a write-sealed file. A private one that is never written has the same pages.
        let mapping = Mapping::new(&file, bytes, ProtFlags::READ, MapFlags::PRIVATE | flags)?;
        Ok(Arc::new(Self(Some((mapping, file)))))
    }

    fn parts(&self) -> &(Mapping, OwnedFd) {
        self.0.as_ref().expect("only `drop` takes them")
    }
}

impl AsRef<[u8]> for Sealed {
    fn as_ref(&self) -> &[u8] {
        let (mapping, _) = self.parts();
        // SAFETY: the mapping lives as long as `self`, and the seals keep its length and contents.
        unsafe { std::slice::from_raw_parts(mapping.base.as_ptr(), mapping.bytes) }
    }
}

impl Drop for Sealed {
    fn drop(&mut self) {
        if let Some(parts) = self.0.take_if(|(mapping, _)| mapping.bytes > FREED_IN_PLACE_BYTES_MAX) {
            // If there is no thread, the closure is dropped here.
            let _ = std::thread::Builder::new().name("ringfleet-free".into()).spawn(move || drop(parts));
        }
    }
}

/// A version of a table that is being filled. It begins as zeroes.
#[derive(Debug)]
pub struct TableBuffer {
    mapping: Mapping,
    file: OwnedFd,
}

impl TableBuffer {
    /// A buffer of this length. Its pages are allocated when they are written.
    ///
    /// # Errors
    /// The system refuses the file or the mapping.
    pub fn new(bytes: u64) -> io::Result<Self> {
        let length = usize::try_from(bytes).map_err(|_| io::ErrorKind::OutOfMemory)?;
        let file = memfd_create("ringfleet-table", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        ftruncate(&file, bytes)?;
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW)?;
        let mapping = Mapping::new(&file, length, ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED)?;
        if length > 0 {
            // A writable mapping in a forked child would make the write seal fail.
            // SAFETY: the range is the mapping, and the advice changes no content.
            unsafe { madvise(mapping.base.as_ptr().cast(), length, Advice::LinuxDontFork)? };
        }
        Ok(Self { mapping, file })
    }

    /// All of its bytes.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: the file cannot shrink, and only this value has it.
        unsafe { std::slice::from_raw_parts_mut(self.mapping.base.as_ptr(), self.mapping.bytes) }
    }

    /// Seals and validates the bytes. The time that takes grows with their length.
    ///
    /// # Errors
    /// `InvalidData` if they are not valid rows of this table; otherwise the system's.
    pub fn finish(self, descriptor: &TableDescriptor, version: u32) -> io::Result<SharedTable> {
        let Self { mapping, file } = self;
        let bytes = mapping.bytes;
        drop(mapping);
        fcntl_add_seals(&file, SEALS)?;
        let memory = Sealed::map(file, bytes, MapFlags::POPULATE)?;
        let data = TableData::new(descriptor, version, memory.clone())
            .map_err(|invalid| io::Error::new(io::ErrorKind::InvalidData, invalid))?;
        Ok(SharedTable { data, name: descriptor.name(), layout_hash: descriptor.layout_hash(), memory, code: None })
    }
}

/// One validated version of a table. Clones share its memory.
#[derive(Clone, Debug)]
pub struct SharedTable {
    data: TableData,
    name: &'static str,
    layout_hash: u64,
    memory: Arc<Sealed>,
    code: Option<Arc<Loaded>>,
}

impl SharedTable {
    /// What describes the bytes of a package.
    #[must_use]
    pub fn package_descriptor() -> TableDescriptor {
        TableDescriptor::of_rows("package", FieldType::U8)
    }

    /// A package, and the type that was loaded from it.
    ///
    /// # Errors
    /// The system's.
    pub fn of_package(bytes: &[u8], code: Arc<Loaded>) -> io::Result<Self> {
        let mut buffer = TableBuffer::new(bytes.len() as u64)?;
        buffer.bytes_mut().copy_from_slice(bytes);
        Ok(buffer.finish(&Self::package_descriptor(), 0)?.with_code(code))
    }

    /// For a package that another process has handed over.
    #[must_use]
    pub fn with_code(self, code: Arc<Loaded>) -> Self {
        Self { code: Some(code), ..self }
    }

    /// Its type, if it is a package.
    #[must_use]
    pub fn code(&self) -> Option<&Arc<Loaded>> {
        self.code.as_ref()
    }

    /// The version and its rows.
    #[must_use]
    pub fn data(&self) -> &TableData {
        &self.data
    }

    /// The name and layout hash of the descriptor that it was validated for.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self) -> (&'static str, u64) {
        (self.name, self.layout_hash)
    }

    /// The file, to be handed to a device process.
    #[doc(hidden)]
    #[must_use]
    pub fn file(&self) -> BorrowedFd<'_> {
        self.memory.parts().1.as_fd()
    }

    /// Maps another process's table without reading it.
    ///
    /// # Safety
    /// `file` is that of a `SharedTable` whose [identity](Self::identity) is this descriptor's.
    ///
    /// # Errors
    /// `InvalidData` if the file is not sealed; otherwise the system's.
    #[doc(hidden)]
    pub unsafe fn adopt(file: OwnedFd, descriptor: &TableDescriptor, version: u32) -> io::Result<Self> {
        if !fcntl_get_seals(&file)?.contains(SEALS) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its memory is not sealed"));
        }
        let bytes = usize::try_from(fstat(&file)?.st_size).map_err(|_| io::ErrorKind::OutOfMemory)?;
        let memory = Sealed::map(file, bytes, MapFlags::empty())?;
        // SAFETY: `finish` has validated these bytes for this descriptor after sealing them, and a mapping is aligned to a page.
        let data = unsafe { TableData::validated(descriptor, version, memory.clone()) };
        Ok(Self { data, name: descriptor.name(), layout_hash: descriptor.layout_hash(), memory, code: None })
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_actor::{AnyTable, Table};

    use super::*;

    const FLAGS: Table<bool> = Table::new("test.flags");

    fn finished(bytes: &[u8]) -> io::Result<SharedTable> {
        let mut buffer = TableBuffer::new(bytes.len() as u64)?;
        buffer.bytes_mut().copy_from_slice(bytes);
        buffer.finish(&FLAGS.descriptor(), 7)
    }

    #[test]
    fn a_finished_table_cannot_change_and_is_adopted_with_the_same_rows() {
        for bytes in [vec![], vec![1, 0, 1]] {
            let table = finished(&bytes).expect("valid rows");
            assert!(rustix::io::pwrite(table.file(), &[0], 0).is_err() && ftruncate(table.file(), 1).is_err());
            let file = table.file().try_clone_to_owned().expect("a descriptor");
            // SAFETY: it is the file of a table of this descriptor.
            let adopted = unsafe { SharedTable::adopt(file, &FLAGS.descriptor(), 7) }.expect("sealed");
            drop(table);
            assert_eq!((adopted.data().bytes(), adopted.data().version()), (&bytes[..], 7));
        }
    }

    #[test]
    fn invalid_rows_and_an_unsealed_file_are_refused() {
        let error = finished(&[1, 2]).expect_err("2 is no bool");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().starts_with("invalid data for table `test.flags`: row 1 "), "{error}");
        let TableBuffer { file, .. } = TableBuffer::new(2).expect("memory");
        // SAFETY: zeroes are valid rows.
        let error = unsafe { SharedTable::adopt(file, &FLAGS.descriptor(), 7) }.expect_err("still writable");
        assert_eq!(error.to_string(), "its memory is not sealed");
    }
}
