//! The global flags, and value parsers that commands share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::out::Format;

/// What holds for every verb.
#[derive(Debug, Clone, Args)]
pub struct GlobalArgs {
    /// Context to use instead of the current one.
    #[arg(long, global = true, value_name = "NAME", env = "RINGFLEET_CONTEXT", help_heading = "Global options")]
    pub context: Option<String>,
    /// Contexts file [default: ~/.config/ringfleet/config.yaml].
    #[arg(long, global = true, value_name = "FILE", env = "RINGFLEET_CONFIG", help_heading = "Global options")]
    pub config: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub output: Format,
    /// Timeout for the command, such as `10s`, `500ms`, `2m`.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration, default_value = "10s",
          help_heading = "Global options")]
    pub deadline: Duration,
    /// Log filter, such as `info` or `ringfleet_node=debug,warn` [default: warn; info for node and coordinator].
    #[arg(long, global = true, value_name = "FILTER", env = "RINGFLEET_LOG", help_heading = "Global options")]
    pub log: Option<String>,
    /// Log format.
    #[arg(long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub log_format: LogFormat,
}

/// Log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// A duration from 1 ms to one hour, such as `500ms`, `1m30s` or `1h`. A bare number is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    match text.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(text)) {
        Ok(time) if (Duration::from_millis(1)..=Duration::from_secs(3600)).contains(&time) => Ok(time),
        Ok(_) => Err("expected a time from 1ms to 60m".to_owned()),
        Err(_) => Err("expected a time such as 10s, 500ms or 2m".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_bounds() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("3"), Ok(Duration::from_secs(3)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1h"), Ok(Duration::from_secs(3600)));
        for bad in ["", "s", "10h", "0", "61m", "-1s", "99999999999999999999s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
