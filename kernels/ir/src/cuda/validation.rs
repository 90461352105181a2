//! Device functions that check the bytes of messages and states, by the rules of `verify/values.rs`.

use super::Emit;
use crate::program::{Type, TypeId, Variant};
use crate::verify::Strictness;

impl Emit<'_> {
    /// Writes `bool name(const rf_u8 *p)` and returns its name, unless all bytes are valid.
    pub(super) fn validator(&mut self, name: &str, ty: TypeId, strictness: Strictness) -> Option<String> {
        let checks = self.validation(ty, "0", 0, strictness);
        if checks.is_empty() {
            return None;
        }
        self.line(&format!(
            "RF_FN bool {name}(const rf_u8 *p) {{\n    bool good = true;\n{checks}    return good;\n}}"
        ));
        Some(name.to_owned())
    }

    /// The statements that check the value at `p + at`, inside `depth` loops.
    fn validation(&self, ty: TypeId, at: &str, depth: usize, strictness: Strictness) -> String {
        let program = self.program;
        let (pad, index) = ("    ".repeat(depth + 1), format!("i{depth}"));
        let zeroes = |from: &str, to: usize| match strictness {
            Strictness::Safe => String::new(),
            Strictness::Canonical => format!("{pad}for (u32 k = {from}; k < {to}; k++) good &= p[{at} + k] == 0;\n"),
        };
        let elements = |element: TypeId, head: usize, len: &str| {
            let at = format!("{at} + {head} + {index} * {}", program.bytes(element));
            match self.validation(element, &at, depth + 1, strictness) {
                checks if checks.is_empty() => checks,
                checks => format!("{pad}for (u32 {index} = 0; {index} < {len}; {index}++) {{\n{checks}{pad}}}\n"),
            }
        };
        match &program.types[ty as usize] {
            Type::Bool => format!("{pad}good &= p[{at}] < 2;\n"),
            Type::Enum { variants, .. } => {
                let value = little_endian(at, program.bytes(ty));
                format!("{pad}{{ const u32 value = {value}; good &= {}; }}\n", ranges(variants))
            }
            Type::Array { element, len } => elements(*element, 0, &len.to_string()),
            Type::Bounded { element, is_text, .. } => {
                let Some(layout) = program.bounded(ty) else { return String::new() };
                let len = little_endian(at, 2);
                let mut checks = format!("{pad}if ({len} > {}u) return false;\n", layout.capacity);
                if layout.head > 2 {
                    checks += &zeroes("2", layout.head);
                }
                checks += &zeroes(&format!("{} + {len} * {}", layout.head, layout.element), program.bytes(ty));
                match (is_text, strictness) {
                    (true, Strictness::Canonical) => format!("{checks}{pad}good &= rf_is_utf8(p + {at} + 2, {len});\n"),
                    // Unused elements are zero, which is valid.
                    (_, Strictness::Canonical) => checks + &elements(*element, layout.head, &len),
                    (_, Strictness::Safe) => checks + &elements(*element, layout.head, &layout.capacity.to_string()),
                }
            }
            Type::Struct { fields, .. } => {
                let (mut checks, mut offset) = (String::new(), 0);
                for field in fields {
                    let end = offset + program.bytes(field.ty);
                    checks += &match field.name.is_empty() {
                        true => zeroes(&offset.to_string(), end),
                        false => self.validation(field.ty, &format!("{at} + {offset}"), depth, strictness),
                    };
                    offset = end;
                }
                checks
            }
            _ => String::new(),
        }
    }
}

fn little_endian(at: &str, bytes: usize) -> String {
    let bytes: Vec<String> = (0..bytes).map(|byte| format!("(u32)p[{at} + {byte}] << {}", 8 * byte)).collect();
    format!("({})", bytes.join(" | "))
}

/// Whether `value` is the number of one of these variants, which are in the order of their numbers.
fn ranges(variants: &[Variant]) -> String {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for variant in variants {
        match ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(variant.value) => *last = variant.value,
            _ => ranges.push((variant.value, variant.value)),
        }
    }
    let range = |(first, last): &(u32, u32)| match (first, last) {
        (0, last) => format!("value <= {last}u"),
        (first, last) if first == last => format!("value == {first}u"),
        (first, last) => format!("(value >= {first}u && value <= {last}u)"),
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(" || ")
}
