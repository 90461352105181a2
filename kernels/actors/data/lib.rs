//! The data sets of `ringfleet demo`. They have their own crate so that a build without the demo does not download them.
//! Internal to Ringfleet: its API may change in any release.

/// All flights from New York in 2013, as gzipped CSV.
pub static FLIGHTS: &[u8] = include_bytes!("nyc-flights-2013.csv.gz");

/// WordNet 3.0 as a gzipped adjacency list, under the terms in `wordnet-3.0.LICENSE`.
pub static WORDNET: &[u8] = include_bytes!("wordnet-3.0.tsv.gz");

/// The two XGBoost models of `txmon`, from `txmon_models.py`. Their training data and its labels are generated.
pub static TXMON_MODELS: [&[u8]; 2] = [include_bytes!("txmon-model-1.json"), include_bytes!("txmon-model-2.json")];

/// The thresholds that `txmon` switches to, as CSV.
pub static TXMON_RULES: &[u8] = include_bytes!("txmon-rules.csv");

/// The ETOPO5 relief of the North Pacific (NOAA, public domain) as a gzipped NumPy array, from `north_pacific.py`.
pub static NORTH_PACIFIC: &[u8] = include_bytes!("etopo5-north-pacific.npy.gz");

/// The European Central Bank's euro reference rates from 1999 to 2026, unchanged, as gzipped CSV from `euro_rates.py`.
pub static EURO_RATES: &[u8] = include_bytes!("ecb-euro-rates.csv.gz");
