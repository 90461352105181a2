//! What a compiled kernel needs, from the report of ptxas and from its PTX.

/// What one kernel needs of a GPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resources {
    /// Registers per thread.
    pub registers: u64,
    /// Local memory per thread, including spilled registers.
    pub stack_bytes: u64,
    /// Bytes that instructions store to make room in registers, in all functions.
    pub spill_store_bytes: u64,
    /// Bytes that instructions load back.
    pub spill_load_bytes: u64,
    /// PTX instructions.
    pub instructions: u64,
    /// Those that do arithmetic on `f64`.
    pub f64_instructions: u64,
}

impl Resources {
    /// Reads the output of `ptxas -v` for a unit with one kernel. `None` if a figure is missing.
    #[must_use]
    pub fn read(log: &str, ptx: &str) -> Option<Self> {
        let sum = |unit| figures(log, unit).reduce(u64::saturating_add);
        let opcodes = || ptx.lines().filter_map(opcode);
        let is_f64 = |opcode: &&str| {
            let name = opcode.split('.').next().unwrap_or_default();
            opcode.ends_with(".f64") && ["add", "sub", "mul", "fma", "div", "rcp", "sqrt"].contains(&name)
        };
        Some(Self {
            registers: figures(log, " registers").max()?,
            stack_bytes: figures(log, " bytes stack frame").chain(figures(log, " bytes cumulative stack")).max()?,
            spill_store_bytes: sum(" bytes spill stores")?,
            spill_load_bytes: sum(" bytes spill loads")?,
            instructions: opcodes().count() as u64,
            f64_instructions: opcodes().filter(is_f64).count() as u64,
        })
    }
}

/// The numbers that stand before `unit` in the lines of ptxas.
fn figures<'a>(log: &'a str, unit: &'a str) -> impl Iterator<Item = u64> {
    let lines = log.lines().filter(|line| line.starts_with("ptxas") || line.contains("bytes stack frame"));
    lines.filter_map(move |line| line.split_once(unit)?.0.rsplit(' ').next()?.parse().ok())
}

/// The operation of a line of PTX, unless that is a directive, label or comment.
fn opcode(line: &str) -> Option<&str> {
    let first = line.strip_suffix(';')?.split_whitespace().find(|word| !word.starts_with('@'))?;
    first.starts_with(|c: char| c.is_ascii_lowercase()).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "a.rs(3): warning: 999 registers\n\
        ptxas info    : Function properties for ringfleet_device\n\
        ptxas         .     368 bytes stack frame, 100 bytes spill stores, 92 bytes spill loads\n\
        ptxas info    : Used 96 registers, used 3 barriers, 400 bytes cumulative stack size\n\
        ptxas info    : Function properties for _Z11stage_alone\n\
        ptxas         .     0 bytes stack frame, 8 bytes spill stores, 4 bytes spill loads\n";
    const PTX: &str = ".global .b8 a[1] = {1};\n\t.reg .f64 %fd<3>;\n$L__BB0_1:\n\tld.global.f64 %fd1, [%rd1];\n\
        \t@%p1 mul.rn.f64 %fd2, %fd1, %fd1;\n\t// end;\n\tret;\n";

    #[test]
    fn spills_of_all_functions_count_and_only_instructions_do() {
        let expected = Resources {
            registers: 96,
            stack_bytes: 400,
            spill_store_bytes: 108,
            spill_load_bytes: 96,
            instructions: 3,
            f64_instructions: 1,
        };
        assert_eq!(Resources::read(LOG, PTX), Some(expected));
    }

    #[test]
    fn a_report_that_is_cut_short_gives_no_figures() {
        let whole = LOG.find("96 registers").expect("it is there") + "96 registers".len();
        for end in 0..LOG.len() {
            assert_eq!(Resources::read(&LOG[..end], PTX).is_some(), end >= whole, "{end}");
        }
    }
}
