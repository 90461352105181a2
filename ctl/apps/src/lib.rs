//! The applications of `ringfleet demo`.
