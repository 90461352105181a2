//! Generated device code: compared with native code, and compiled by NVRTC.

mod differential;
mod nvrtc;
mod nvrtc_budget;
mod nvrtc_linked;
mod nvrtc_scoring;
mod nvrtc_shipped;
