//! The methods that handlers may call on values, and what to write instead of others.

use ringfleet_ir::bounded;

use crate::ir::CheckedOp;

/// What a method name means.
pub enum Method {
    /// Cannot fail: stays as it is.
    Plain { args: usize },
    /// May fail: becomes a checked operation.
    Checked { op: CheckedOp, args: usize },
    /// Of a string or vector.
    Bounded(bounded::Method),
    /// Not available, with advice.
    Refused(&'static str),
}

/// Looks a method up by its name.
pub fn lookup(name: &str) -> Method {
    if let Some(method) = bounded::method(name) {
        return Method::Bounded(method);
    }
    let plain = |args| Method::Plain { args };
    match name {
        "abs" => Method::Checked { op: CheckedOp::Abs, args: 0 },
        "pow" => Method::Checked { op: CheckedOp::Pow, args: 1 },
        "clamp" => Method::Checked { op: CheckedOp::Clamp, args: 2 },
        "div_euclid" => Method::Checked { op: CheckedOp::DivEuclid, args: 1 },
        "rem_euclid" => Method::Checked { op: CheckedOp::RemEuclid, args: 1 },

        "wrapping_add" | "wrapping_sub" | "wrapping_mul" | "wrapping_shl" | "wrapping_shr" | "wrapping_pow" => plain(1),
        "wrapping_neg" | "wrapping_abs" => plain(0),
        "saturating_add" | "saturating_sub" | "saturating_mul" | "saturating_pow" => plain(1),
        "saturating_neg" | "saturating_abs" => plain(0),
        "checked_add" | "checked_sub" | "checked_mul" | "checked_div" | "checked_rem" | "checked_div_euclid"
        | "checked_rem_euclid" | "checked_shl" | "checked_shr" | "checked_pow" => plain(1),
        "checked_neg" | "checked_abs" => plain(0),
        "min" | "max" | "abs_diff" | "rotate_left" | "rotate_right" | "copysign" => plain(1),
        "unsigned_abs" | "signum" | "is_positive" | "is_negative" => plain(0),
        "leading_zeros" | "trailing_zeros" | "leading_ones" | "trailing_ones" | "count_ones" | "count_zeros" => {
            plain(0)
        }
        "swap_bytes" | "reverse_bits" | "is_power_of_two" => plain(0),
        "sqrt" | "floor" | "ceil" | "round" | "trunc" | "fract" | "recip" | "is_nan" | "is_finite" | "is_infinite"
        | "to_bits" | "to_f32" => plain(0),
        "mul_add" => plain(2),
        "is_some" | "is_none" | "len" => plain(0),
        "unwrap_or" => plain(1),
        "wall_ms" | "counter" => plain(0),

        "unwrap" | "expect" => Method::Refused(
            "a handler cannot panic: write `match` with `ctx.fail(code)` for `None`, or `unwrap_or(value)`",
        ),
        "wrapping_div" | "wrapping_rem" | "saturating_div" => {
            Method::Refused("it panics on a zero divisor: write `/` or `%`, which fail the actor, or `checked_div`")
        }
        "clone" | "to_owned" | "copied" | "cloned" => Method::Refused("plain data is `Copy`: remove the call"),
        "iter" | "iter_mut" | "into_iter" | "enumerate" | "filter" | "fold" | "sum" | "zip" | "windows" | "chunks"
        | "find" | "count" | "any" | "all" | "position" | "bytes" => Method::Refused(
            "iterators work only in `for x in list.iter()`, optionally with `.enumerate()`, and in `list.iter().any(..)`, `all` and \
             `position`; write a `for` loop",
        ),
        "rev" => Method::Refused("write `for i in 0..n`, and use `n - 1 - i`"),
        "step_by" => Method::Refused("write a `while` loop that adds the step"),
        "map" | "and_then" | "or" | "or_else" | "ok_or" | "map_or" | "unwrap_or_else" | "unwrap_or_default"
        | "is_some_and" => {
            Method::Refused("unpack an `Option` with `match`, `if let`, `let .. else` or `unwrap_or(value)`")
        }
        "swap" | "sort" | "sort_unstable" | "fill" | "reverse" | "copy_from_slice" | "extend" => {
            Method::Refused("write a loop over the indices")
        }
        "add" | "sub" | "mul" | "div" | "rem" | "neg" | "not" | "shl" | "shr" | "eq" | "ne" | "lt" | "le" | "gt"
        | "ge" => Method::Refused("write the operator, as in `a + b` or `a == b`"),
        "cmp" | "partial_cmp" | "total_cmp" => {
            Method::Refused("write `if a < b { .. } else if a == b { .. } else { .. }`")
        }
        "to_le_bytes" | "to_be_bytes" | "to_ne_bytes" => {
            Method::Refused("write shifts and casts, as in `(a >> 8) as u8`, and `swap_bytes` for the other order")
        }
        "overflowing_add" | "overflowing_sub" | "overflowing_mul" => {
            Method::Refused("the `checked_*` methods detect overflow, and the `wrapping_*` methods return the low bits")
        }
        "ilog2" => Method::Refused("write `u32::BITS - 1 - a.leading_zeros()`, with the type of `a`"),
        "is_multiple_of" => Method::Refused("write `a % b == 0`"),
        "div_ceil" => Method::Refused("write `a / b` and add 1 if `a % b` is not 0"),
        "next_power_of_two" | "next_multiple_of" | "isqrt" | "ilog" | "ilog10" | "midpoint" => {
            Method::Refused("write it out with `+ - * / %`, shifts and a loop in a helper")
        }
        "wrapping_add_signed" | "wrapping_add_unsigned" | "wrapping_sub_unsigned" => {
            Method::Refused("cast the other number: `a.wrapping_add(b as u32)`, with the type of `a`")
        }
        "checked_add_signed" | "saturating_add_signed" | "checked_add_unsigned" | "checked_sub_unsigned" => {
            Method::Refused("cast both to a wider type, as in `(a as i64).checked_add(b as i64)`")
        }
        "round_ties_even" => Method::Refused("write `round`, or `floor` and `ceil` with a condition"),
        "to_radians" | "to_degrees" => Method::Refused("multiply by a constant, as in `a * (PI / 180.0)`"),
        "is_sign_negative" | "is_sign_positive" => {
            Method::Refused("write `a < 0.0`, or look at the first of `a.to_bits()`")
        }
        "as_str" => Method::Refused("it can only be compared, matched, or passed to a method of another string"),
        "as_bytes" => Method::Refused("it can only be indexed or iterated over"),
        "to_string" | "chars" | "trim" | "split" | "to_lowercase" | "to_uppercase" | "parse" => Method::Refused(
            "strings have comparisons, `len`, `is_empty`, `starts_with`, `ends_with`, `contains`, `push_str`, `clear` and `as_bytes`",
        ),
        "into" | "try_into" | "try_from" => Method::Refused(
            "convert a number with `x as u64` or `u64::from(x)`, a string literal with `\"text\".into()`, and a string with `push_str`",
        ),
        "get_mut" | "first_mut" | "last_mut" => {
            Method::Refused("write `&mut list[index]`: a bad index fails the actor")
        }
        "exp" => Method::Refused("its last bits differ between CPU and GPU: write `math::exp(x)`"),
        "ln" => Method::Refused("its last bits differ between CPU and GPU: write `math::ln(x)`"),
        "sin" => Method::Refused("its last bits differ between CPU and GPU: write `math::sin(x)`"),
        "cos" => Method::Refused("its last bits differ between CPU and GPU: write `math::cos(x)`"),
        "powf" | "powi" => Method::Refused("its last bits differ between CPU and GPU: write `math::pow(x, y)`"),
        "log" | "log2" | "log10" | "tan" | "exp2" | "cbrt" | "hypot" | "atan2" | "tanh" => {
            Method::Refused("its last bits differ between CPU and GPU: write it with `math::{exp, ln, sin, cos, pow}`")
        }
        _ => Method::Refused(
            "only the listed methods of numbers, strings and vectors do; write a helper in this `impl` or a `#[device_fn]`, and pass it \
             the value",
        ),
    }
}
