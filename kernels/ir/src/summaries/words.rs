//! Converts the numbers of summaries to and from 64-bit words, for calls by name, and to and from a state's bytes.

/// A number, a bool or `()`, which travels in the lower bits of a word.
pub(super) trait Word {
    fn from_word(bits: u64) -> Self;
    fn to_word(self) -> u64;
}

/// The result of a method.
pub(super) trait Words {
    fn into_words(self) -> Vec<u64>;
}

impl<T: Word> Words for T {
    fn into_words(self) -> Vec<u64> {
        vec![self.to_word()]
    }
}

macro_rules! words {
    ($($ty:ty: |$bits:pat_param| $of:expr, |$value:pat_param| $to:expr;)*) => { $(
        impl Word for $ty {
            fn from_word($bits: u64) -> Self {
                $of
            }

            fn to_word(self) -> u64 {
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
    // NaN is made canonical, as it is when a handler stores one.
    f64: |bits| f64::from_bits(bits), |value| if value.is_nan() { 0x7ff8 << 48 } else { value.to_bits() };
}

/// Reads a little-endian value from the front of `bytes`, and advances past it.
pub(super) fn take<T: Word>(bytes: &mut &[u8]) -> T {
    let (mut word, own);
    (word, (own, *bytes)) = ([0; 8], bytes.split_at(size_of::<T>()));
    word[..own.len()].copy_from_slice(own);
    T::from_word(u64::from_le_bytes(word))
}

/// Writes a little-endian value to the front of `bytes`, and advances past it.
pub(super) fn put<T: Word>(bytes: &mut &mut [u8], value: T) {
    let own;
    (own, *bytes) = std::mem::take(bytes).split_at_mut(size_of::<T>());
    own.copy_from_slice(&value.to_word().to_le_bytes()[..size_of::<T>()]);
}
