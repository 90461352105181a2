//! What the compiler of Python handlers needs of the IR: its calls and library, the verifier, and the interpreter.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use ringfleet_abi::{Draws, Envelope};
use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::{Behaviour, Fault};
use ringfleet_ir::interp::Prepared;
use ringfleet_ir::package::Package;
use serde_json::json;

use crate::library::Library;

fn refusal(error: ringfleet_ir::Error) -> PyErr {
    PyValueError::new_err((error.text, error.line))
}

fn refused(cause: impl ToString) -> PyErr {
    PyValueError::new_err((cause.to_string(), 0))
}

/// The file of a package that is given as JSON. A `ValueError` has the cause and the line.
#[pyfunction]
pub fn pack(package: &str) -> PyResult<Vec<u8>> {
    let bytes = serde_json::from_str::<Package>(package).map_err(refused)?.to_bytes();
    Package::from_bytes(&bytes).map_err(refusal)?;
    Loaded::new(&bytes, interpret).map_err(refused)?;
    Ok(bytes)
}

/// As JSON: the program of the library, the names of the calls of `Ctx`, and the kinds of summaries.
#[pyfunction]
pub fn library() -> PyResult<String> {
    let program = Library::DESCRIPTOR.program().map_err(refusal)?.without_places();
    let calls = Vec::from_iter(ringfleet_ir::ctx::CALLS.iter().map(|call| call.name));
    Ok(json!({ "program": program, "calls": calls, "summaries": crate::summaries::described() }).to_string())
}

/// Runs a package's handlers without a cluster, to compare them with CPython.
#[pyclass(frozen, module = "ringfleet._native")]
pub struct Interpreter(Prepared);

#[pymethods]
impl Interpreter {
    #[new]
    fn new(package: &[u8]) -> PyResult<Self> {
        Package::from_bytes(package).and_then(|package| Prepared::new(package.program)).map(Self).map_err(refusal)
    }

    /// Returns the new state, or the fault and its site.
    fn handle(&self, mut state: Vec<u8>, key: u64, kind: u16, payload: &[u8]) -> (Vec<u8>, Option<(String, u32)>) {
        let header = Envelope { kind, to_key: key, ..Envelope::default() };
        let first = header.split(payload).next().unwrap_or(header);
        let handled = self.0.machine(&[]).handle_message(&mut state, &first, payload, 0, &mut Draws::new(0));
        let name = |code| Fault::from_code(code).map_or_else(|| code.to_string(), |fault| fault.to_string());
        (state, handled.err().map(|failure| (name(failure.fault), failure.site)))
    }
}
