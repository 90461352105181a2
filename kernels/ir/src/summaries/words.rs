//! The numbers of summaries as bits and as bytes.

/// A number, or nothing, in the lower bits of a word.
pub(super) trait Word {
    fn of(bits: u64) -> Self;
    fn bits(self) -> u64;
}

macro_rules! words {
    ($($ty:ty: |$bits:pat_param| $of:expr, |$value:pat_param| $to:expr;)*) => { $(
        impl Word for $ty {
            fn of($bits: u64) -> Self {
                $of
            }

            fn bits(self) -> u64 {
                let $value = self;
                $to
            }
        }
    )* };
}

words! {
    (): |_| {}, |()| 0;
    bool: |bits| bits != 0, |value| value.into();
    u8: |bits| bits as u8, |value| value.into();
    u32: |bits| bits as u32, |value| value.into();
    u64: |bits| bits, |value| value;
    // Handlers store one NaN only.
    f64: |bits| f64::from_bits(bits), |value| if value.is_nan() { 0x7ff8 << 48 } else { value.to_bits() };
}

pub(super) fn take<T: Word>(bytes: &mut &[u8]) -> T {
    let (mut word, own);
    (word, (own, *bytes)) = ([0; 8], bytes.split_at(size_of::<T>()));
    word[..own.len()].copy_from_slice(own);
    T::of(u64::from_le_bytes(word))
}

pub(super) fn put<T: Word>(bytes: &mut &mut [u8], value: T) {
    let own;
    (own, *bytes) = std::mem::take(bytes).split_at_mut(size_of::<T>());
    own.copy_from_slice(&value.bits().to_le_bytes()[..size_of::<T>()]);
}
