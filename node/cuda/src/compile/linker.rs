//! From relocatable objects to a cubin, by nvJitLink loaded at run time.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char, c_void};
use std::ptr;
use std::sync::LazyLock;

use libloading::Library;

use super::{c_strings, nvrtc_version};
use crate::error::CudaError;
use crate::toolkit::{LINKER, Series};

/// `NVJITLINK_INPUT_CUBIN`.
const INPUT_CUBIN: u32 = 1;

type Handle = *mut c_void;
type SizeOf = unsafe extern "C" fn(Handle, *mut usize) -> u32;
type CopyTo = unsafe extern "C" fn(Handle, *mut u8) -> u32;

/// The entry points of `nvJitLink.h`. Both major versions also export them without a version in their names.
struct Api {
    create: unsafe extern "C" fn(*mut Handle, u32, *const *const c_char) -> u32,
    add_data: unsafe extern "C" fn(Handle, u32, *const u8, usize, *const c_char) -> u32,
    complete: unsafe extern "C" fn(Handle) -> u32,
    destroy: unsafe extern "C" fn(*mut Handle) -> u32,
    cubin: (SizeOf, CopyTo),
    error_log: (SizeOf, CopyTo),
    info_log: (SizeOf, CopyTo),
}

static API: LazyLock<Result<Api, CudaError>> = LazyLock::new(|| {
    let missing =
        CudaError::Missing { library: "libnvJitLink.so", hint: Series::for_driver(Some(nvrtc_version()?)).install };
    LINKER.as_ref().and_then(|linker| Api::of(linker.library)).ok_or(missing)
});

impl Api {
    fn of(library: &'static Library) -> Option<Self> {
        /// # Safety
        /// `F` is the type of that function.
        unsafe fn find<F: Copy>(library: &Library, name: &CStr) -> Option<F> {
            // SAFETY: the caller's promise.
            unsafe { library.get::<F>(name.to_bytes_with_nul()) }.ok().map(|symbol| *symbol)
        }
        // SAFETY: the types are those of the vendor's header, and the library is never unloaded.
        unsafe {
            let output = |size, copy| Some((find(library, size)?, find(library, copy)?));
            Some(Self {
                create: find(library, c"nvJitLinkCreate")?,
                add_data: find(library, c"nvJitLinkAddData")?,
                complete: find(library, c"nvJitLinkComplete")?,
                destroy: find(library, c"nvJitLinkDestroy")?,
                cubin: output(c"nvJitLinkGetLinkedCubinSize", c"nvJitLinkGetLinkedCubin")?,
                error_log: output(c"nvJitLinkGetErrorLogSize", c"nvJitLinkGetErrorLog")?,
                info_log: output(c"nvJitLinkGetInfoLogSize", c"nvJitLinkGetInfoLog")?,
            })
        }
    }
}

/// One run of the linker.
struct Session {
    api: &'static Api,
    handle: Handle,
}

impl Session {
    fn output(&self, (size_of, copy_to): (SizeOf, CopyTo)) -> Result<Vec<u8>, u32> {
        let (mut size, status) = (0, |code| if code == 0 { Ok(()) } else { Err(code) });
        // SAFETY: the handle is alive, and the buffer has the size that the linker asks for, and room for a final zero.
        unsafe {
            status(size_of(self.handle, &raw mut size))?;
            let mut bytes = vec![0; size + 1];
            status(copy_to(self.handle, bytes.as_mut_ptr()))?;
            bytes.truncate(size);
            Ok(bytes)
        }
    }

    fn log(&self, functions: (SizeOf, CopyTo)) -> String {
        let bytes = if self.handle.is_null() { Vec::new() } else { self.output(functions).unwrap_or_default() };
        String::from_utf8_lossy(&bytes).trim_matches(['\0', '\n']).to_owned()
    }

    fn error(&self, call: &str, code: u32) -> CudaError {
        CudaError::Compile { log: format!("{call} failed ({code}): {}", self.log(self.api.error_log)) }
    }

    fn check(&self, call: &str, code: u32) -> Result<(), CudaError> {
        if code == 0 { Ok(()) } else { Err(self.error(call, code)) }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the handle is alive, and is destroyed once.
            unsafe { (self.api.destroy)(&raw mut self.handle) };
        }
    }
}

fn api() -> Result<&'static Api, CudaError> {
    API.as_ref().map_err(Clone::clone)
}

/// Fails unless there is a linker for the objects of NVRTC.
pub(crate) fn require() -> Result<(), CudaError> {
    api().map(|_| ())
}

/// The cubin of these objects, and what the linker has reported about it.
pub(crate) fn link(objects: &[&[u8]], options: &[String]) -> Result<(Vec<u8>, String), CudaError> {
    let api = api()?;
    // The linker's own cache would initialise the driver, as NVRTC's does.
    let options = c_strings(options.iter().map(String::as_str).chain(["-no-cache"]))?;
    let pointers: Vec<_> = options.iter().map(|option| option.as_ptr()).collect();
    let mut session = Session { api, handle: ptr::null_mut() };
    // SAFETY: the options and objects outlive the calls, and the handle is used only after it has been created.
    unsafe {
        let created = (api.create)(&raw mut session.handle, pointers.len() as u32, pointers.as_ptr());
        session.check("nvJitLinkCreate", created)?;
        for object in objects {
            let added = (api.add_data)(session.handle, INPUT_CUBIN, object.as_ptr(), object.len(), c"object".as_ptr());
            session.check("nvJitLinkAddData", added)?;
        }
        session.check("nvJitLinkComplete", (api.complete)(session.handle))?;
    }
    let cubin = session.output(api.cubin).map_err(|code| session.error("nvJitLinkGetLinkedCubin", code))?;
    Ok((cubin, session.log(api.info_log)))
}
