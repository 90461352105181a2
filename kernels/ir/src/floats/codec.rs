//! The conversions between `f32` and every narrow format. `format` is a [`super::Format::word`].
//!
//! This text is compiled twice: by rustc for the host, and by the macros into the programs of handlers. So it keeps to the handler
//! language, has no operation that can fault, and names no constant. A change to it changes the code hash of the types that use it.

impl super::Codec {
    #[inline]
    pub(super) const fn encode(value: f32, format: u32) -> u32 {
        let (largest, sign_bit) = (Self::largest_code(format), Self::sign_bit(format));
        let specials = format.wrapping_shr(24);
        // Devices differ in the sign and payload of a NaN, so there is one code for all of them.
        if value.is_nan() {
            let quiet = 1_u32.wrapping_shl(Self::fraction_bits(format)).wrapping_shr(1);
            return match specials {
                0 => sign_bit,
                1 => largest.wrapping_add(1),
                _ => largest.wrapping_add(1) | quiet,
            };
        }
        let overflow = if specials == 0 { largest } else { largest.wrapping_add(1) };
        let code = Self::unbounded_code(value, format);
        let magnitude = if code < overflow { code } else { overflow };
        if value.to_bits() < 0x8000_0000 { magnitude } else { magnitude | sign_bit }
    }

    /// The code of the rounded magnitude, as if there were no largest exponent.
    #[inline]
    pub(super) const fn unbounded_code(value: f32, format: u32) -> u32 {
        let (magnitude, rebias) = (value.to_bits() & 0x7fff_ffff, Self::rebias(format));
        if magnitude < rebias.wrapping_add(0x0080_0000) {
            // The addition rounds to a whole number of subnormal steps, and leaves that number in the low bits.
            let anchor = Self::subnormal_anchor(format);
            return (f32::from_bits(magnitude) + f32::from_bits(anchor)).to_bits().wrapping_sub(anchor);
        }
        let dropped = 23_u32.wrapping_sub(Self::fraction_bits(format));
        let bits = magnitude.wrapping_sub(rebias);
        let below_half = 1_u32.wrapping_shl(dropped).wrapping_shr(1).wrapping_sub(1);
        bits.wrapping_add(below_half).wrapping_add(bits.wrapping_shr(dropped) & 1).wrapping_shr(dropped)
    }

    /// The low 16 bits of `word` are the code, and the others its format.
    #[inline]
    pub(super) const fn decode(word: u32) -> f32 {
        let format = word & 0xffff_0000;
        let (largest, sign_bit) = (Self::largest_code(format), Self::sign_bit(format));
        let (fraction_bits, rebias) = (Self::fraction_bits(format), Self::rebias(format));
        let code = word & sign_bit.wrapping_sub(1);
        let magnitude = if code > largest {
            if format.wrapping_shr(24) != 2 || code != largest.wrapping_add(1) {
                return f32::from_bits(0x7fc0_0000);
            }
            0x7f80_0000
        } else if rebias != 0 && code.wrapping_shr(fraction_bits) == 0 {
            let anchor = Self::subnormal_anchor(format);
            (f32::from_bits(anchor | code) - f32::from_bits(anchor)).to_bits()
        } else {
            code.wrapping_shl(23_u32.wrapping_sub(fraction_bits)).wrapping_add(rebias)
        };
        f32::from_bits(if word & sign_bit == 0 { magnitude } else { magnitude | 0x8000_0000 })
    }

    /// The code of the largest finite value.
    #[inline]
    pub(super) const fn largest_code(format: u32) -> u32 {
        let specials = format.wrapping_shr(24);
        let reserved = if specials == 2 { 1_u32.wrapping_shl(Self::fraction_bits(format)) } else { specials };
        Self::sign_bit(format).wrapping_sub(reserved).wrapping_sub(1)
    }

    #[inline]
    pub(super) const fn sign_bit(format: u32) -> u32 {
        1_u32.wrapping_shl(Self::exponent_bits(format).wrapping_add(Self::fraction_bits(format)))
    }

    /// The bits of the power of two whose last place, as an `f32`, is the format's smallest subnormal number.
    #[inline]
    const fn subnormal_anchor(format: u32) -> u32 {
        Self::rebias(format).wrapping_add(24_u32.wrapping_sub(Self::fraction_bits(format)).wrapping_shl(23))
    }

    /// The bias of `f32` less that of the format, in the exponent field of an `f32`.
    #[inline]
    const fn rebias(format: u32) -> u32 {
        128_u32.wrapping_sub(1_u32.wrapping_shl(Self::exponent_bits(format)).wrapping_shr(1)).wrapping_shl(23)
    }

    #[inline]
    const fn exponent_bits(format: u32) -> u32 {
        format.wrapping_shr(16) & 15
    }

    #[inline]
    const fn fraction_bits(format: u32) -> u32 {
        format.wrapping_shr(20) & 15
    }
}
