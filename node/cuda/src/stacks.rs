//! Reserves the threads' stacks when a kernel is loaded (C9).
//!
//! The driver would take them at the launch, for every thread that the GPU can hold. By then the old kernel is gone, and a shortage would lose
//! the device. The reservation never shrinks, so a kernel that has run can always be launched again.
#![allow(unsafe_code)]

use super::driver::{Gpu, check};
use super::error::CudaError;
use super::sys;

/// `CU_LIMIT_STACK_SIZE`.
const STACK_SIZE: u32 = 0;
/// `CUDA_ERROR_UNSUPPORTED_LIMIT`. The launch takes the stacks then.
const UNSUPPORTED_LIMIT: u32 = 215;

/// Only while no kernel runs. After an error the reservation is as it was.
pub(crate) fn reserve_stacks(gpu: &Gpu, thread_bytes: usize) -> Result<(), CudaError> {
    gpu.make_current()?;
    let mut reserved = 0;
    // SAFETY: a pointer to a local.
    match unsafe { sys::cuCtxGetLimit(&raw mut reserved, STACK_SIZE) } {
        UNSUPPORTED_LIMIT => return Ok(()),
        result => check("cuCtxGetLimit", result)?,
    }
    if thread_bytes <= reserved {
        return Ok(());
    }
    // SAFETY: no pointers.
    let set = |bytes| unsafe { sys::cuCtxSetLimit(STACK_SIZE, bytes) };
    match check("cuCtxSetLimit", set(thread_bytes)) {
        Err(CudaError::Driver { call, code, text }) if code != UNSUPPORTED_LIMIT => {
            // The driver may have given the old stacks up first.
            let _ = set(reserved);
            let text = format!("no room for stacks of {thread_bytes} bytes per thread; reduce --arena-mib: {text}");
            Err(CudaError::Driver { call, code, text })
        }
        _ => Ok(()),
    }
}
