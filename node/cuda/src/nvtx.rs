//! NVTX ranges, which name the host's work in the timeline of Nsight Systems. Without the library, or without a tool, they do nothing.
#![allow(unsafe_code)]

use std::ffi::{CString, c_char, c_int};
use std::marker::PhantomData;
use std::sync::LazyLock;

use libloading::Library;

use super::look::open_any;

struct Functions {
    push: unsafe extern "C" fn(*const c_char) -> c_int,
    pop: unsafe extern "C" fn() -> c_int,
    _library: Library,
}

/// CUDA 13 has the first library, and earlier toolkits the second.
static FUNCTIONS: LazyLock<Option<Functions>> = LazyLock::new(|| {
    let library = open_any(&["libnvtx3interop.so.1", "libnvToolsExt.so.1"]).ok()?;
    // SAFETY: the types are those of the vendor's header, and the library is never unloaded.
    let (push, pop) = unsafe { (*library.get(b"nvtxRangePushA\0").ok()?, *library.get(b"nvtxRangePop\0").ok()?) };
    Some(Functions { push, pop, _library: library })
});

/// Ends when it is dropped. Ranges nest within a thread, so it stays in its own.
#[derive(Debug)]
pub(crate) struct Range(PhantomData<*const ()>);

impl Range {
    /// Begins `ringfleet NAME`; `None` without the library.
    pub(crate) fn begin(name: &str) -> Option<Self> {
        let functions = FUNCTIONS.as_ref()?;
        let name = CString::new(format!("ringfleet {name}")).ok()?;
        // SAFETY: a string that lives through the call, which copies it.
        unsafe { (functions.push)(name.as_ptr()) };
        Some(Self(PhantomData))
    }
}

impl Drop for Range {
    fn drop(&mut self) {
        if let Some(functions) = &*FUNCTIONS {
            // SAFETY: no arguments.
            unsafe { (functions.pop)() };
        }
    }
}
