//! Shared tables and models: read-only data that every actor of a set can read, and that operators replace while it runs.
//!
//! ```
//! use ringfleet_actor::prelude::*;
//! use ringfleet_actor::Table;
//!
//! #[plain]
//! pub struct Tariff { pub cents_per_km: u32 }
//!
//! pub const TARIFFS: Table<Tariff> = Table::new("taxi.tariffs");
//!
//! #[message]
//! pub struct Ride { pub zone: u32, pub km: u32 }
//!
//! #[actor(name = "taxi.meter")]
//! #[derive(Default)]
//! pub struct Meter { cents: u32 }
//!
//! #[handlers]
//! impl Meter {
//!     fn on_ride(&mut self, m: &Ride, ctx: &mut Ctx) {
//!         self.cents += ctx.table(TARIFFS)[m.zone as usize].cents_per_km * m.km;
//!     }
//! }
//!
//! let mut runtime = ringfleet_actor::testing::TestRuntime::new(TypeRegistry::new(types![Meter]).expect("one type"));
//! runtime.put_table(TARIFFS, &[Tariff { cents_per_km: 90 }, Tariff { cents_per_km: 120 }]);
//! runtime.tell(Meter::at(7), &Ride { zone: 1, km: 10 });
//! assert_eq!(runtime.state::<Meter>(7).map(|meter| meter.cents), Some(1200));
//! ```

#![allow(unsafe_code, reason = "views a table's validated bytes as its rows")]

mod models;

use std::fmt;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::sync::{Arc, OnceLock};

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::model;

use self::models::Features;
pub use self::models::{Category, MultiModel};
use crate::bounded::Bounded;
use crate::plain::{FieldDescriptor, FieldType, Plain, fnv, layout_hash};
use crate::scorer::Scorer;

/// The most bytes of a row.
pub const ROW_BYTES_MAX: usize = 32 << 10;

/// The name of a shared table whose rows are of type `T`. Declare it as a constant, and read it with [`Ctx::table`](crate::Ctx::table).
pub struct Table<T> {
    name: &'static str,
    key: Key,
    row: PhantomData<fn() -> T>,
}

/// The name of a model that scores `N` features. Declare it as a constant, and use it with [`Ctx::score`](crate::Ctx::score).
#[derive(Clone, Copy, Debug)]
pub struct Model<const N: usize> {
    name: &'static str,
    key: Key,
    features: Features,
}

/// Data of one key has been validated for every table of that key.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    tag: u32,
    row_bytes: u32,
    layout_hash: u64,
}

impl Key {
    const fn of_rows(name: &str, row: FieldType) -> Self {
        Self::new(name, row.bytes(), layout_hash(&[FieldDescriptor { name: "row", offset: 0, ty: row }]))
    }

    const fn of_model(name: &str, features: usize) -> Self {
        Self::new(name, 4, fnv(model::MAGIC as u64, &(features as u64).to_le_bytes()))
    }

    const fn new(name: &str, row_bytes: usize, layout_hash: u64) -> Self {
        let (bytes, mut at) = (name.as_bytes(), 0);
        while at < bytes.len() && matches!(bytes[at], b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_') {
            at += 1;
        }
        assert!(
            at == bytes.len() && at >= 1 && at <= 63 && bytes[0].is_ascii_alphanumeric(),
            "a table name has 1 to 63 lower-case letters, digits, `.`, `-` and `_`, and begins with a letter or digit"
        );
        Self { tag: fnv1a32(bytes), row_bytes: row_bytes as u32, layout_hash }
    }
}

impl<T: Plain> Table<T> {
    /// The table with this name.
    ///
    /// # Panics
    /// Unless the name has 1 to 63 lower-case letters, digits, `.`, `-` and `_`, and a row has 1 to [`ROW_BYTES_MAX`] bytes. In a
    /// constant that is a compile error.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        assert!(size_of::<T>() >= 1 && size_of::<T>() <= ROW_BYTES_MAX, "a row of a table has 1 to 32,768 bytes");
        assert!(align_of::<T>() <= 16, "a row of a table is aligned to at most 16 bytes");
        Self { name, key: Key::of_rows(name, T::TYPE), row: PhantomData }
    }
}

impl<const N: usize> Model<N> {
    /// The model with this name.
    ///
    /// # Panics
    /// Unless the name is as for a [`Table`], and there are 1 to 1,024 features. In a constant that is a compile error.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        assert!(N >= 1 && N <= model::FEATURES_MAX, "a model has 1 to 1,024 features");
        Self { name, key: Key::of_model(name, N), features: Features::NONE }
    }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Table<T> {}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Table({:?})", self.name)
    }
}

/// A [`Table`], a [`Model`] or a [`MultiModel`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a table or model",
    note = "declare `const NAME: Table<Row> = Table::new(\"name\");`"
)]
pub trait AnyTable: Copy + sealed::Sealed {
    /// A row, or a model's features.
    #[doc(hidden)]
    type Row: Plain;

    /// Its runtime description.
    fn descriptor(self) -> TableDescriptor;

    #[doc(hidden)]
    fn key(self) -> Key;
}

mod sealed {
    pub trait Sealed {}
    impl<T> Sealed for super::Table<T> {}
    impl<const N: usize> Sealed for super::Model<N> {}
}

impl<T: Plain> AnyTable for Table<T> {
    type Row = T;

    fn descriptor(self) -> TableDescriptor {
        let check = |_: &TableDescriptor, bytes: &[u8]| {
            if !T::CHECKED && !T::PADDED {
                return Ok(());
            }
            check_rows(bytes, size_of::<T>(), |row| T::from_bytes(row).is_some())
        };
        TableDescriptor {
            name: self.name,
            key: self.key,
            row: T::TYPE,
            features: None,
            declared: Features::NONE,
            outputs: 1,
            check,
        }
    }

    #[inline(always)]
    fn key(self) -> Key {
        self.key
    }
}

impl<const N: usize> AnyTable for Model<N> {
    type Row = [f32; N];

    fn descriptor(self) -> TableDescriptor {
        TableDescriptor::of_features(self.name, N, self.features)
    }

    #[inline(always)]
    fn key(self) -> Key {
        self.key
    }
}

/// The runtime description of a table or model.
#[derive(Clone, Copy, Debug)]
pub struct TableDescriptor {
    name: &'static str,
    key: Key,
    row: FieldType,
    features: Option<usize>,
    declared: Features,
    outputs: usize,
    check: fn(&Self, &[u8]) -> Result<(), String>,
}

fn check_rows(bytes: &[u8], row_bytes: usize, is_valid: impl Fn(&[u8]) -> bool) -> Result<(), String> {
    bytes.chunks_exact(row_bytes).position(|row| !is_valid(row)).map_or(Ok(()), |row| {
        Err(format!("row {row} has an invalid `bool`, enum, length or text, or padding that is not zero"))
    })
}

impl TableDescriptor {
    /// For a table that a checked package declares.
    #[doc(hidden)]
    #[must_use]
    pub fn of_rows(name: &'static str, row: FieldType) -> Self {
        let check = |table: &Self, bytes: &[u8]| {
            let validity = crate::loaded::Validity::of_message(&table.row);
            check_rows(bytes, table.row.bytes(), |row| validity.holds_for(row))
        };
        Self { name, key: Key::of_rows(name, row), row, features: None, declared: Features::NONE, outputs: 1, check }
    }

    fn of_features(name: &'static str, features: usize, declared: Features) -> Self {
        let check = |table: &Self, bytes: &[u8]| {
            let (words, features) = (bytemuck::try_cast_slice(bytes).unwrap_or_default(), table.features.unwrap_or(0));
            model::check(words, features)
                .map_err(|problem| format!("it is not a model of {features} features: {problem}"))
        };
        let key = Key::of_model(name, features);
        Self { name, key, row: FieldType::U32, features: Some(features), declared, outputs: 1, check }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The hash of its name.
    #[must_use]
    pub fn tag(&self) -> u32 {
        self.key.tag
    }

    /// The type of a row. A model's rows are 32-bit words.
    #[must_use]
    pub fn row(&self) -> FieldType {
        self.row
    }

    /// The number of features, if it is a model.
    #[must_use]
    pub fn features(&self) -> Option<usize> {
        self.features
    }

    /// A hash of the names, types and offsets of a row's fields, or of a model's number of features.
    #[must_use]
    pub fn layout_hash(&self) -> u64 {
        self.key.layout_hash
    }
}

/// The rows of one version of a table. Handlers index it, and call `len`, `is_empty` and `iter`.
#[derive(Debug)]
pub struct Rows<'a, T>(&'a [T]);

impl<T> Clone for Rows<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Rows<'_, T> {}

impl<'a, T: Plain> Rows<'a, T> {
    #[inline(always)]
    pub(crate) fn of(table: Table<T>, bound: &'a [TableData]) -> Self {
        let bytes = TableData::find(bound, table).map_or(&[][..], TableData::bytes);
        if bytes.is_empty() {
            return Self(&[]);
        }
        // SAFETY: the data has the key of this table, so `TableData::new` has checked its alignment and each row for the layout of `T`.
        Self(unsafe { std::slice::from_raw_parts(bytes.as_ptr().cast(), bytes.len() / size_of::<T>()) })
    }

    /// The rows.
    #[must_use]
    #[inline(always)]
    pub fn as_slice(self) -> &'a [T] {
        self.0
    }

    /// The number of rows.
    #[must_use]
    #[inline(always)]
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Whether there is no row, as before the first version.
    #[must_use]
    #[inline(always)]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }
}

#[diagnostic::do_not_recommend]
impl<T> Bounded for Rows<'_, T> {
    type Value = Self;

    #[inline(always)]
    fn value(&self) -> &Self {
        self
    }
}

/// Bytes that are not a valid version of their table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid data for table `{table}`: {problem}")]
#[non_exhaustive]
pub struct InvalidTable {
    /// The table's name.
    pub table: &'static str,
    /// What is wrong.
    pub problem: String,
}

/// One validated version of a table. Clones share its bytes.
#[derive(Clone)]
pub struct TableData {
    key: Key,
    version: u32,
    /// Borrowed from `_owner`.
    bytes: NonNull<[u8]>,
    _owner: Arc<dyn AsRef<[u8]> + Send + Sync>,
    /// Of a model.
    scorer: Arc<OnceLock<Scorer>>,
}

// SAFETY: the pointer stands for a shared borrow of an owner that is `Send` and `Sync`.
unsafe impl Send for TableData {}
// SAFETY: as above.
unsafe impl Sync for TableData {}

/// Bytes on the heap, aligned for any row.
struct Aligned {
    words: Vec<u128>,
    len: usize,
}

impl AsRef<[u8]> for Aligned {
    fn as_ref(&self) -> &[u8] {
        &bytemuck::cast_slice(&self.words)[..self.len]
    }
}

impl TableData {
    /// Validates the bytes that `owner` holds, and keeps them there.
    ///
    /// # Errors
    /// They are not aligned to 16 bytes, or are not whole, valid rows.
    pub fn new(
        table: &TableDescriptor,
        version: u32,
        owner: Arc<dyn AsRef<[u8]> + Send + Sync>,
    ) -> Result<Self, InvalidTable> {
        // SAFETY: the value is returned only if the checks below pass.
        let data = unsafe { Self::validated(table, version, owner) };
        let (bytes, row_bytes) = (data.bytes(), table.key.row_bytes as usize);
        let checked = if !bytes.is_empty() && !bytes.as_ptr().addr().is_multiple_of(16) {
            Err("its memory is not aligned to 16 bytes".to_owned())
        } else if bytes.len().is_multiple_of(row_bytes) {
            (table.check)(table, bytes).and_then(|()| table.check_declared(bytes))
        } else {
            Err(format!("{} bytes are not a whole number of rows of {row_bytes} bytes", bytes.len()))
        };
        checked.map_err(|problem| InvalidTable { table: table.name, problem })?;
        if table.features.is_some() {
            // Here, so that no worker waits for it.
            data.scorer();
        }
        Ok(data)
    }

    /// As [`TableData::new`], without reading the bytes.
    ///
    /// # Safety
    /// They are aligned to 16 bytes, and `new` has accepted the same bytes for a table of the same name and layout hash.
    #[doc(hidden)]
    #[must_use]
    pub unsafe fn validated(table: &TableDescriptor, version: u32, owner: Arc<dyn AsRef<[u8]> + Send + Sync>) -> Self {
        Self { key: table.key, version, bytes: NonNull::from((*owner).as_ref()), _owner: owner, scorer: Arc::default() }
    }

    /// Validates a copy of the bytes.
    ///
    /// # Errors
    /// They are not whole, valid rows.
    pub fn copy_of(table: &TableDescriptor, version: u32, bytes: &[u8]) -> Result<Self, InvalidTable> {
        let mut words = vec![0_u128; bytes.len().div_ceil(16)];
        bytemuck::cast_slice_mut(&mut words)[..bytes.len()].copy_from_slice(bytes);
        Self::new(table, version, Arc::new(Aligned { words, len: bytes.len() }))
    }

    /// The hash of the table's name.
    #[must_use]
    pub fn tag(&self) -> u32 {
        self.key.tag
    }

    /// The version's number.
    #[must_use]
    #[inline]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The number of rows.
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.bytes.len() as u64 / u64::from(self.key.row_bytes)
    }

    /// The rows' bytes.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: this value keeps the owner at its address, and never borrows it mutably.
        unsafe { self.bytes.as_ref() }
    }

    /// What [`Ctx::score`](crate::Ctx::score) gives with this model.
    ///
    /// # Panics
    /// It may unless this is a model of so many features and one output.
    #[doc(hidden)]
    #[must_use]
    pub fn score(&self, features: &[f32]) -> f32 {
        self.scorer().score(0, self.words(), features)
    }

    /// What [`Ctx::scores`](crate::Ctx::scores) gives with this model.
    ///
    /// # Panics
    /// It may unless this is a model of so many features, whose outputs fit into `scores`.
    #[doc(hidden)]
    pub fn scores(&self, features: &[f32], scores: &mut [f32]) {
        let scorer = self.scorer();
        model::scores_with(self.words(), scores, |output, words| scorer.score(output, words, features));
    }

    fn scorer(&self) -> &Scorer {
        self.scorer.get_or_init(|| Scorer::new(self.words()))
    }

    /// The words of a model.
    #[inline]
    pub(crate) fn words(&self) -> &[u32] {
        bytemuck::cast_slice(self.bytes())
    }

    #[inline]
    pub(crate) fn is_of(&self, table: &TableDescriptor) -> bool {
        self.key == table.key
    }

    #[inline(always)]
    pub(crate) fn find(bound: &[Self], table: impl AnyTable) -> Option<&Self> {
        bound.iter().find(|data| data.key == table.key())
    }
}

impl fmt::Debug for TableData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TableData({:#010x}, version {}, {} rows)", self.key.tag, self.version, self.rows())
    }
}

/// The bytes of rows, as a table holds them.
#[must_use]
pub fn bytes_of<T: Plain>(rows: &[T]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size_of_val(rows));
    rows.iter().for_each(|row| bytes.extend_from_slice(bytemuck::bytes_of(&row.raw())));
    bytes
}
