//! The report of `check`, and the rules for its warnings.

use ringfleet_gpu::cuda::compile::Resources;
use ringfleet_kernels::DeviceType;
use serde::Serialize;

use crate::device_code::Target;
use crate::out::{Table, thousands};

/// The default `max_sends` reserves 1 KiB, of which a handler touches only what it sends.
const STACK_BYTES_MAX: u64 = 2048;
/// ptxas spills a few registers of any handler that fills them.
const SPILL_BYTES_MAX: u64 = 128;
/// About the size of the rest of the kernel.
const INSTRUCTIONS_MAX: u64 = 16_000;
/// A few operations hide behind a message's memory traffic.
const F64_INSTRUCTIONS_MAX: u64 = 16;
const COLUMNS: usize = 80;

#[derive(Serialize)]
pub(super) struct Report {
    /// The compiler's version.
    pub nvrtc: String,
    pub types: Vec<Row>,
    pub kernels: Vec<Row>,
}

/// One type, or the whole kernel, on one architecture.
#[derive(Serialize)]
pub(super) struct Row {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    arch: Target,
    registers: u64,
    stack_bytes: u64,
    spill_store_bytes: u64,
    spill_load_bytes: u64,
    /// Of a block. It holds the batch, and handlers add nothing to it.
    shared_bytes: u32,
    instructions: u64,
    warnings: Vec<Warning>,
}

#[derive(Serialize)]
pub(super) struct Warning {
    code: &'static str,
    message: String,
}

impl Row {
    pub(super) fn new(ty: Option<&DeviceType>, arch: Target, resources: &Resources) -> Self {
        Self {
            name: ty.map(|ty| ty.name.clone()),
            arch,
            registers: resources.registers,
            stack_bytes: resources.stack_bytes,
            spill_store_bytes: resources.spill_store_bytes,
            spill_load_bytes: resources.spill_load_bytes,
            shared_bytes: arch.geometry().shared_bytes(),
            instructions: resources.instructions,
            warnings: ty.map(|ty| warnings(ty, arch, resources)).unwrap_or_default(),
        }
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("(kernel)")
    }
}

fn warnings(ty: &DeviceType, arch: Target, resources: &Resources) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let mut warn = |code, message| warnings.push(Warning { code, message });
    if resources.stack_bytes > STACK_BYTES_MAX {
        let (stack, state) = (thousands(resources.stack_bytes), thousands(ty.state_bytes.into()));
        let advice = "Shrink the state or local arrays, or lower max_sends.";
        let sends = ty.max_sends;
        warn(
            "stack",
            format!("{stack} bytes of stack per thread, with {state} of state and max_sends = {sends}. {advice}"),
        );
    }
    if resources.spill_store_bytes > SPILL_BYTES_MAX {
        let advice = "Keep fewer values live at once.";
        warn(
            "spills",
            format!("{} bytes of registers spill to memory. {advice}", thousands(resources.spill_store_bytes)),
        );
    }
    if resources.instructions > INSTRUCTIONS_MAX {
        let advice = "Helpers are inlined, so call large ones from fewer places.";
        let count = thousands(resources.instructions);
        warn("code_size", format!("{count} instructions compile slowly and crowd the instruction cache. {advice}"));
    }
    if arch.has_slow_f64() && resources.f64_instructions > F64_INSTRUCTIONS_MAX {
        let count = thousands(resources.f64_instructions);
        warn(
            "f64",
            format!(
                "{count} f64 operations, which this GPU runs at 1/32 of the rate of f32 or less. Use f32 or integers."
            ),
        );
    }
    warnings
}

impl Report {
    pub(super) fn warnings(&self) -> impl Iterator<Item = (&Row, &Warning)> {
        self.types.iter().flat_map(|row| row.warnings.iter().map(move |warning| (row, warning)))
    }

    pub(super) fn text(&self) -> String {
        let mut table = Table::new(&["TYPE", "ARCH", "REGISTERS", "STACK", "SPILLS", "SHARED", "INSTRUCTIONS"]);
        for row in self.types.iter().chain(&self.kernels) {
            let figures =
                [row.registers, row.stack_bytes, row.spill_store_bytes, row.shared_bytes.into(), row.instructions];
            table.row([row.name().to_owned(), row.arch.to_string()].into_iter().chain(figures.map(thousands)));
        }
        let warnings = self.warnings().map(|(row, Warning { code, message })| {
            format!("\nwarning[{code}]: {} on {}\n{}", row.name(), row.arch, indented(message))
        });
        table.render() + &warnings.collect::<String>()
    }
}

/// Indented lines of at most [`COLUMNS`].
fn indented(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut().filter(|line| line.len() + 1 + word.len() <= COLUMNS) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("  {word}")),
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(arch: Target, excess: u64) -> Row {
        let mut resources = Resources::default();
        resources.stack_bytes = STACK_BYTES_MAX + excess;
        resources.spill_store_bytes = SPILL_BYTES_MAX + excess;
        resources.instructions = INSTRUCTIONS_MAX + excess;
        resources.f64_instructions = F64_INSTRUCTIONS_MAX + excess;
        let ty = DeviceType { name: "payments.card.score".into(), ..ringfleet_kernels::shipped().remove(0) };
        Row::new(Some(&ty), arch, &resources)
    }

    #[test]
    fn each_warning_starts_above_its_threshold() {
        let codes = |row: Row| row.warnings.iter().map(|warning| warning.code).collect::<Vec<_>>().join(" ");
        assert_eq!(codes(row(Target::Sm89, 0)), "");
        assert_eq!(codes(row(Target::Sm89, 1)), "stack spills code_size f64");
        assert_eq!(codes(row(Target::Sm90, 1)), "stack spills code_size");
    }

    #[test]
    fn the_report_fits_80_columns() {
        let text = Report { nvrtc: "13.0".into(), types: vec![row(Target::Sm120, 20_000)], kernels: Vec::new() }.text();
        assert!(text.contains("warning[stack]: payments.card.score on sm_120\n  22,048 bytes of stack"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
