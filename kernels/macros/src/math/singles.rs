// The functions of `ringfleet::math::f32`, in the language of handlers. They have a text of their own because the hash of `functions.rs` is
// part of the code hash of every type that uses `math`.
//
// `exp` and `ln` use `f32` arithmetic only. The others need more precision on the way, and round the result of the `f64` function.

impl Math {
    fn exp_f32(x: f32) -> f32 {
        if x.is_nan() {
            return f32::from_bits(0x7fc00000);
        }
        if x > 89.0 {
            return f32::from_bits(0x7f800000);
        }
        if x < -104.0 {
            return 0.0;
        }
        // x = k ln 2 + high - low. The first piece of ln 2 has 15 bits, so `high` is exact.
        let k = (x * 1.442695 + 12582912.0) - 12582912.0;
        let high = x - k * 0.693145751953125;
        let low = k * 1.4286068e-6;
        let r = high - low;
        let p = 0.00138888889 + r * 0.000198412698;
        let p = 0.00833333333 + r * p;
        let p = 0.0416666667 + r * p;
        let p = 0.166666667 + r * p;
        let p = 0.5 + r * p;
        let y = 1.0 + (high + (r * r * p - low));
        // 2^k may not be a normal number, but its two halves are.
        let half = (k as i32).wrapping_shr(1);
        y * Self::power_of_two_f32(half) * Self::power_of_two_f32((k as i32).wrapping_sub(half))
    }

    fn ln_f32(x: f32) -> f32 {
        if x.is_nan() || x < 0.0 {
            return f32::from_bits(0x7fc00000);
        }
        if x == 0.0 {
            return f32::from_bits(0xff800000);
        }
        if x.is_infinite() {
            return x;
        }
        // x = 2^k m, with m from sqrt(1/2) to sqrt(2).
        let small = x < 1.17549435e-38;
        let bits = if small { (x * 33554432.0).to_bits() } else { x.to_bits() };
        let mut k = (bits.wrapping_shr(23) as i32).wrapping_sub(if small { 152 } else { 127 }) as f32;
        let mut m = f32::from_bits(bits & 0x007fffff | 0x3f800000);
        if m > 1.4142135 {
            k += 1.0;
            m *= 0.5;
        }
        // ln m = 2 artanh s = f - (h - s (h + series))
        let f = m - 1.0;
        let s = f / (2.0 + f);
        let z = s * s;
        let p = 0.285714286 + z * 0.222222222;
        let p = 0.4 + z * p;
        let p = 0.666666667 + z * p;
        let h = 0.5 * f * f;
        k * 0.693145751953125 - ((h - (s * (h + z * p) + k * 1.4286068e-6)) - f)
    }

    fn sin_f32(x: f32) -> f32 {
        Self::sin(x as f64) as f32
    }

    fn cos_f32(x: f32) -> f32 {
        Self::cos(x as f64) as f32
    }

    fn pow_f32(x: f32, y: f32) -> f32 {
        Self::pow(x as f64, y as f64) as f32
    }

    // 2^k of a normal number.
    fn power_of_two_f32(k: i32) -> f32 {
        f32::from_bits((k.wrapping_add(127) as u32).wrapping_shl(23))
    }
}
