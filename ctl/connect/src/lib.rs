//! Connectors between Ringfleet and Kafka, Parquet files and webhooks.
