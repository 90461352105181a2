//! The conversions agree with `ml_dtypes`.

use super::*;

/// `reference.py` beside it makes this table.
const REFERENCE: &str = include_str!("../../tests/floats/reference.txt");

fn checksum(words: impl Iterator<Item = u32>) -> u64 {
    words.fold(0xcbf2_9ce4_8422_2325, |hash, word| (hash ^ u64::from(word)).wrapping_mul(0x0100_0000_01b3))
}

/// Every `f32` whose low 12 bits are zero, which includes all values and ties of all formats, and the two next to each.
fn probes() -> impl Iterator<Item = f32> {
    (0..1_u32 << 20).flat_map(|high| [0, 1, 0xfff].map(|low| f32::from_bits((high << 12) | low)))
}

macro_rules! rows {
    ($($(#[$doc:meta])* $name:ident: $bits:ident, $exponent:literal, $fraction:literal, $specials:ident, $since:expr;)*) => {
        [$({
            let width = 1 + $exponent + $fraction;
            let values = (0..1_u32 << width).map(|code| $name::from_bits(code as $bits).to_f32().to_bits());
            let codes = probes().map(|value| $name::from_f32(value).to_bits().into());
            let largest = f64::from($name::MAX.to_f32());
            (stringify!($name), width, largest, checksum(values), checksum(codes))
        }),*]
    };
}

#[test]
fn every_code_and_every_rounding_boundary_agrees_with_ml_dtypes() {
    let hex = |text| u64::from_str_radix(text, 16).unwrap();
    let expected = REFERENCE.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let cells: Vec<&str> = line.split(' ').collect();
        (cells[0], cells[1].parse::<u32>().unwrap(), cells[2].parse::<f64>().unwrap(), hex(cells[3]), hex(cells[4]))
    });
    assert_eq!(ringfleet_ir::narrow_floats!(rows).to_vec(), expected.collect::<Vec<_>>());
}

#[test]
fn ties_go_to_even_and_each_format_overflows_in_its_own_way() {
    let tiny = [0.25, 0.26, 0.75, 2.5, 5.0, 7.0, f32::NEG_INFINITY].map(|value| F4E2M1::from_f32(value).to_f32());
    assert_eq!(tiny, [0.0, 0.5, 1.0, 2.0, 4.0, 6.0, -6.0]);
    assert_eq!([65_519.0, 65_520.0].map(|value| F16::from_f32(value).to_f32()), [65_504.0, f32::INFINITY]);
    assert_eq!([464.0, 464.1, -1e9].map(|value| F8E4M3::from_f32(value).to_bits()), [0x7e, 0x7f, 0xff]);
    assert_eq!([f32::NAN, -f32::NAN].map(|value| BF16::from_f32(value).to_bits()), [0x7fc0; 2]);
    assert_eq!(format!("{:?} {:.2}", F6E2M3::MIN, F8E5M2::from_f32(0.3)), "-7.5 0.31");
}

#[test]
fn the_spare_bits_of_a_byte_are_not_part_of_the_value() {
    assert_eq!(F4E2M1::from_bits(0xf3).to_bits(), 3);
    assert_eq!(F6E3M2::from_bytes(&[0xcc]).map(F6E3M2::to_f32), Some(1.0));
}
