//! Converts messages and actor state to and from CSV, JSON, Arrow and Parquet.
