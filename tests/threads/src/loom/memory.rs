//! Memory that a host and a device share (`node/device/src/host_memory.rs`), as loom sees it: an address is only a name. Words that atomics are
//! made of there are loom's atomics here, slots are its cells, which notice every access that is not ordered with another one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::atomic::Ordering;

use loom::cell::UnsafeCell;

/// The most that a slot holds.
const SLOT_BYTES: usize = 64;

#[derive(Default)]
struct Names {
    words32: BTreeMap<usize, Box<AtomicU32>>,
    words64: BTreeMap<usize, Box<AtomicU64>>,
    slots: BTreeMap<usize, Box<UnsafeCell<[u8; SLOT_BYTES]>>>,
    plain: Vec<Range<usize>>,
    ordered: Vec<Range<usize>>,
}

thread_local! {
    // All threads of a model run on the thread that explores it.
    static NAMES: RefCell<Names> = RefCell::default();
}

/// Begins with zeroed memory.
pub(super) fn forget() {
    NAMES.take();
}

/// Words in this range are of no interest: loads of them see what was stored last. Without this a page of many words could not be explored.
pub(super) fn leave_out(addresses: Range<usize>) {
    NAMES.with_borrow_mut(|names| names.plain.push(addresses));
}

/// Every access to words in this range is to be ordered with the others by words that are not, as if these were no atomics. Loom notices
/// one that is not. From values alone it would not be seen that a word is overwritten while it is read: in a model no load sees a store that
/// comes after it.
pub(super) fn expect_order(addresses: Range<usize>) {
    NAMES.with_borrow_mut(|names| names.ordered.push(addresses));
}

fn is_in(ranges: &[Range<usize>], address: usize) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}

/// What [`HostPart::at`] gives in place of a pointer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<T> {
    address: usize,
    _type: PhantomData<*mut T>,
}

impl<T: Copy> Place<T> {
    pub(crate) fn addr(self) -> usize {
        self.address
    }

    /// The slot exists from now on. Of a model's objects loom believes that they are written when they are made.
    pub(super) fn lay(self) {
        self.cell();
    }

    fn cell<'a>(self) -> &'a UnsafeCell<[u8; SLOT_BYTES]> {
        assert!(size_of::<T>() <= SLOT_BYTES);
        NAMES.with_borrow_mut(|names| {
            let cell = names.slots.entry(self.address).or_insert_with(|| Box::new(UnsafeCell::new([0; SLOT_BYTES])));
            // SAFETY: the box stays until the next execution begins, and nothing of this one reaches that.
            unsafe { &*std::ptr::from_ref(&**cell) }
        })
    }

    pub(crate) unsafe fn read(self) -> T {
        // SAFETY: the cell has that many bytes, and all that lies in shared memory is plain data.
        self.cell().with(|bytes| unsafe { bytes.cast::<T>().read_unaligned() })
    }

    pub(crate) unsafe fn write(self, value: T) {
        // SAFETY: as above.
        self.cell().with_mut(|bytes| unsafe { bytes.cast::<T>().write_unaligned(value) });
    }
}

/// See `node/device/src/host_memory.rs`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostPart {
    base: *mut u8,
    bytes: usize,
}

impl HostPart {
    pub(crate) fn new(base: *mut u8, bytes: usize) -> Self {
        Self { base, bytes }
    }

    pub(crate) fn at<T>(&self, index: usize) -> Place<T> {
        assert!(index < self.bytes / size_of::<T>(), "C9: beyond the end of shared memory");
        Place { address: self.base.addr() + index * size_of::<T>(), _type: PhantomData }
    }

    /// Reads whole slots, and keeps the first `bytes` bytes.
    pub(crate) unsafe fn copy_out(&self, offset: usize, bytes: usize) -> Vec<u8> {
        let slots = offset / SLOT_BYTES..(offset + bytes).div_ceil(SLOT_BYTES);
        // SAFETY: a place is a name.
        slots.flat_map(|slot| unsafe { self.at::<[u8; SLOT_BYTES]>(slot).read() }).take(bytes).collect()
    }
}

/// See `node/device/src/host_memory.rs`.
///
/// # Safety
/// There is nothing to keep: parts are names.
pub(crate) unsafe trait HostMemory {
    fn host_page(&self) -> HostPart;
    fn host_ingress(&self) -> HostPart;
    fn host_dest(&self) -> HostPart;
    fn egress(&self) -> HostPart;
}

macro_rules! word {
    ($name:ident, $value:ty, $words:ident) => {
        /// An atomic of loom's, a plain one that nothing is tried with, or a cell.
        #[derive(Debug)]
        pub(crate) enum $name {
            Explored(loom::sync::atomic::$name),
            Plain(std::sync::atomic::$name),
            Ordered(UnsafeCell<$value>),
        }

        // SAFETY: loom stops at every access to a cell that is not ordered with another one.
        unsafe impl Sync for $name {}

        impl Default for $name {
            fn default() -> Self {
                Self::new(0)
            }
        }

        impl $name {
            pub(crate) fn new(value: $value) -> Self {
                Self::Explored(loom::sync::atomic::$name::new(value))
            }

            pub(crate) unsafe fn from_ptr<'a>(place: Place<$value>) -> &'a Self {
                NAMES.with_borrow_mut(|names| {
                    let word = names.$words.entry(place.address).or_insert_with(|| {
                        Box::new(if is_in(&names.plain, place.address) {
                            Self::Plain(Default::default())
                        } else if is_in(&names.ordered, place.address) {
                            Self::Ordered(UnsafeCell::new(0))
                        } else {
                            Self::default()
                        })
                    });
                    // SAFETY: as for slots.
                    unsafe { &*std::ptr::from_ref(&**word) }
                })
            }

            pub(crate) fn load(&self, order: Ordering) -> $value {
                match self {
                    Self::Explored(word) => word.load(order),
                    Self::Plain(word) => word.load(Ordering::Relaxed),
                    // SAFETY: loom stops at an access that is not ordered with this one.
                    Self::Ordered(cell) => cell.with(|value| unsafe { *value }),
                }
            }

            pub(crate) fn store(&self, value: $value, order: Ordering) {
                match self {
                    Self::Explored(word) => word.store(value, order),
                    Self::Plain(word) => word.store(value, Ordering::Relaxed),
                    // SAFETY: as above.
                    Self::Ordered(cell) => cell.with_mut(|place| unsafe { *place = value }),
                }
            }

            pub(crate) fn compare_exchange(
                &self,
                current: $value,
                new: $value,
                success: Ordering,
                failure: Ordering,
            ) -> Result<$value, $value> {
                match self {
                    Self::Explored(word) => word.compare_exchange(current, new, success, failure),
                    Self::Plain(word) => word.compare_exchange(current, new, Ordering::Relaxed, Ordering::Relaxed),
                    Self::Ordered(_) => unreachable!("an exchange of a word whose accesses others are to order"),
                }
            }
        }
    };
}

/// These words exist from now on.
pub(super) fn lay32(address: usize, count: usize) {
    // SAFETY: a place is a name.
    (0..count)
        .for_each(|at| _ = unsafe { AtomicU32::from_ptr(Place { address: address + at * 4, _type: PhantomData }) });
}

/// These words exist from now on.
pub(super) fn lay64(address: usize, count: usize) {
    // SAFETY: as above.
    (0..count)
        .for_each(|at| _ = unsafe { AtomicU64::from_ptr(Place { address: address + at * 8, _type: PhantomData }) });
}

word!(AtomicU32, u32, words32);
word!(AtomicU64, u64, words64);
