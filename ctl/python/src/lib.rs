//! The native part of the Python client.
