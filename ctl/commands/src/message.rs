//! Messages as JSON: payload bytes to and from a JSON object. See [`ringfleet_records::json`].

pub use ringfleet_records::json::{MessageError, decode, encode, example, type_name};
