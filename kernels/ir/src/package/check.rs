//! What an uploaded program must satisfy beyond [`verify`]: all that rustc and the macros guarantee of a linked one.

use super::{Package, bounds, declarations, names, refuse, work};
use crate::Error;
use crate::program::{Arg, Function, LocalKind, Operand, Place, Program, Step, StmtKind};
use crate::verify::verify;

impl Package {
    /// Checks a package of unknown origin. One that passes is safe to compile and to run.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn check(&self) -> Result<(), Error> {
        let program = &self.program;
        if program.team().is_some() {
            return refuse("a wide type cannot be uploaded; link it into the node");
        }
        bounds::check(program)?;
        names::check(self)?;
        verify(program)?;
        declarations::check(self)?;
        program.functions.iter().try_for_each(|function| check_aliases(program, function))?;
        work::check(program)
    }
}

/// The backends leave out copies on the assumption that nothing else reaches what a `&mut` parameter refers to.
fn check_aliases(program: &Program, function: &Function) -> Result<(), Error> {
    for stmt in function.blocks.iter().flatten() {
        let StmtKind::Call { function: callee, args, .. } = &stmt.kind else { continue };
        let callee = &program.functions[*callee as usize];
        let overlaps = |changed: &Place, other: &Arg| match other {
            Arg::Ref(other) => changed.root == other.root && !are_apart(program, &changed.steps, &other.steps),
            // The backends copy it.
            Arg::Value(_) => false,
        };
        for (at, arg) in args.iter().enumerate() {
            if let (Arg::Ref(changed), LocalKind::RefMut) = (arg, callee.locals[at].kind)
                && args.iter().enumerate().any(|(other, arg)| other != at && overlaps(changed, arg))
            {
                let text = format!("`{}` gets a value that it changes through two of its arguments", callee.name);
                return Err(Error::new(stmt.line, text));
            }
        }
    }
    Ok(())
}

fn are_apart(program: &Program, one: &[Step], other: &[Step]) -> bool {
    one.iter().zip(other).any(|pair| match pair {
        (Step::Field(a), Step::Field(b)) => a != b,
        (Step::Index(Operand::Const(a)), Step::Index(Operand::Const(b))) => {
            program.consts[*a as usize] != program.consts[*b as usize]
        }
        _ => false,
    })
}
