//! The call graph of a handlers block. It has no cycles: the stack of a GPU thread is bounded before it runs.

use std::collections::BTreeMap;

use syn::{Error, Path, Result};

use crate::ir::Function;
use crate::races::NESTED;

/// Refuses recursion.
pub fn check(functions: &[Function]) -> Result<()> {
    let by_name: BTreeMap<String, &Function> = functions.iter().map(|f| (f.name.to_string(), f)).collect();
    let mut done = Vec::new();
    for name in by_name.keys() {
        visit(name, &by_name, &mut Vec::new(), &mut done)?;
    }
    Ok(())
}

/// The free functions that run inside parallel loops. Only rustc knows whether they have such loops themselves; helpers that do are refused.
pub fn free_calls_in_loops(functions: &[Function]) -> Result<Vec<&Path>> {
    let mut free: Vec<&Path> = functions.iter().flat_map(|function| &function.width.free_calls_in_loops).collect();
    let mut seen = Vec::new();
    for call in functions.iter().flat_map(|function| &function.width.helpers_in_loops) {
        let mut reached = vec![call];
        while let Some(name) = reached.pop() {
            let Some(helper) = functions.iter().find(|it| it.name == *name && !seen.contains(&name)) else { continue };
            if helper.width.is_wide {
                return Err(Error::new(call.span(), NESTED));
            }
            seen.push(name);
            free.extend(&helper.width.free_calls);
            reached.extend(&helper.calls);
        }
    }
    Ok(free)
}

/// What is said of a cycle: these call that.
pub fn recursion(cycle: &str, callee: &str) -> String {
    format!(
        "recursion: `{cycle}` calls `{callee}`; a GPU thread has a fixed stack: use a loop, or have the actor send itself \
         a message"
    )
}

fn visit(
    name: &str,
    by_name: &BTreeMap<String, &Function>,
    path: &mut Vec<String>,
    done: &mut Vec<String>,
) -> Result<()> {
    if done.iter().any(|seen| seen == name) {
        return Ok(());
    }
    let Some(function) = by_name.get(name) else { return Ok(()) };
    path.push(name.to_owned());
    for call in &function.calls {
        let callee = call.to_string();
        if let Some(start) = path.iter().position(|caller| *caller == callee) {
            let cycle = path[start..].join("` calls `");
            return Err(Error::new(call.span(), recursion(&cycle, &callee)));
        }
        visit(&callee, by_name, path, done)?;
    }
    path.pop();
    done.push(name.to_owned());
    Ok(())
}
