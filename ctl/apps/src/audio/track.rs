//! Recordings: from WAV files or generated, and to WAV files.

use std::f32::consts::TAU;
use std::fs::File;
use std::io::{BufReader, Read, Seek, Write};
use std::path::Path;

use hound::{SampleFormat, WavSpec, WavWriter};
use ringfleet_abi::hash::mix64;
use ringfleet_app_actors::audio::{BLOCK, HOP, SAMPLE_MAX, Samples};
use ringfleet_commands::files::count;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::names;

use super::wav::{Decoded, Header};
use crate::driver::output::Written;
use crate::driver::reading::Reading;

/// Of all files together. The client holds them three times: as input, as output and as the reference's output.
const SAMPLES_MAX: usize = 1 << 27;
const GENERATED_RATE_HZ: u32 = 16_000;
const RATE_MAX_HZ: u32 = 10_000_000;
/// Floats above this were probably not scaled.
const PEAK_USUAL_MAX: f32 = 4.0;

/// One recording.
#[derive(Debug)]
pub(super) struct Track {
    /// Its file's name without the extension.
    pub name: String,
    pub rate_hz: u32,
    pub is_stereo: bool,
    /// Left and right, with full scale at 1.
    pub samples: Vec<[f32; 2]>,
    /// Of a generated track: the same without noise.
    pub clean: Option<Vec<[f32; 2]>>,
}

impl Track {
    /// Bursts of a harmonic tone from one direction, in noise that differs between the channels.
    pub(super) fn generate(seed: u64, blocks: usize) -> Self {
        let uniform = |n: u64| (mix64(seed << 32 | n) >> 40) as f32 / (1 << 24) as f32;
        let (pitch_hz, pan) = (110.0 + 220.0 * uniform(u64::from(u32::MAX)), 0.2 + 1.2 * uniform(1 << 31));
        let tone = |n: usize| {
            let seconds = n as f32 / GENERATED_RATE_HZ as f32;
            let envelope = (-(TAU * 1.5 * seconds).sin()).max(0.0);
            let wave: f32 =
                [1.0, 2.0, 3.0, 4.0].iter().map(|k| (TAU * (k * pitch_hz * seconds).fract()).sin() / k).sum();
            [pan.cos(), pan.sin()].map(|gain| 0.3 * gain * envelope * wave)
        };
        let clean = Vec::from_iter((0..blocks * BLOCK - HOP).map(tone));
        let noise = |n: u64| 0.2 * (uniform(n) - 0.5);
        let samples =
            (0..).zip(&clean).map(|(n, [left, right])| [left + noise(2 * n), right + noise(2 * n + 1)]).collect();
        Self {
            name: format!("synthetic-{seed}"),
            rate_hz: GENERATED_RATE_HZ,
            is_stereo: true,
            samples,
            clean: Some(clean),
        }
    }

    /// Reads a WAV file, stdin for `-`, or all WAV files in a folder.
    pub(super) fn open(path: &Path) -> CtlResult<Vec<Self>> {
        let refuse = |path: &Path, cause: String| {
            CtlError::usage(format!("reading {}", path.display()), out::escape_controls(&cause))
        };
        if path == Path::new("-") {
            return Ok(vec![Self::read("stdin", std::io::stdin().lock(), SAMPLES_MAX).map_err(|it| refuse(path, it))?]);
        }
        let mut paths = vec![path.to_owned()];
        if path.is_dir() {
            let listed = std::fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            paths = listed.map_err(|error| refuse(path, error.to_string()))?;
            // macOS leaves a `._name.wav` beside each file that it copies.
            let is_hidden =
                |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
            let is_wav = |path: &Path| path.extension().is_some_and(|end| end.eq_ignore_ascii_case("wav"));
            paths.retain(|path| !is_hidden(path));
            paths.sort();
            let others = paths.iter().filter(|path| !is_wav(path));
            let others = Vec::from_iter(others.map(|path| path.file_name().unwrap_or_default().to_string_lossy()));
            let mut reading = Reading::new(&path.display().to_string());
            if !others.is_empty() {
                reading.note("skipped", names::list(&others));
            }
            paths.retain(|path| is_wav(path));
            if !paths.is_empty() {
                reading.print(count(paths.len() as u64, "WAV file"));
            }
        }
        let (mut tracks, mut room) = (Vec::<Self>::new(), SAMPLES_MAX);
        for path in &paths {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            if tracks.iter().any(|track| track.name == name) {
                return Err(refuse(path, "another file has the same name, so their results would too".to_owned()));
            }
            let file = File::open(path).map_err(|error| refuse(path, error.to_string()))?;
            let track = Self::read(&name, BufReader::new(file), room).map_err(|cause| refuse(path, cause))?;
            room -= track.samples.len();
            tracks.push(track);
        }
        if tracks.is_empty() { Err(refuse(path, "the folder has no .wav file".to_owned())) } else { Ok(tracks) }
    }

    /// Reads a WAV file of at most `room` samples, and says how.
    pub(super) fn read(name: &str, mut file: impl Read, room: usize) -> Result<Self, String> {
        let header = Header::read(&mut file)?;
        let (rate_hz, is_stereo) = (header.rate_hz, header.channels == 2);
        if !(1..=RATE_MAX_HZ).contains(&rate_hz) {
            return Err(format!("its sample rate of {rate_hz} Hz is not between 1 and {RATE_MAX_HZ}"));
        }
        let limit = format!("all files together may have {SAMPLES_MAX}");
        if let Some(length) = header.length().filter(|length| *length > room as u64) {
            return Err(format!("its header announces {length} samples, and {limit}"));
        }
        let Decoded { samples, coding, warning } = header.decode(file, room as u64 + 1)?;
        if samples.is_empty() {
            return Err("it has no samples, or its header says so".to_owned());
        }
        if samples.len() > room {
            return Err(format!("it has more than {room} samples, and {limit}"));
        }
        let values = samples.as_flattened();
        if let Some(at) = values.iter().position(|value| !(-SAMPLE_MAX..=SAMPLE_MAX).contains(value)) {
            return Err(format!("sample {} is {}; full scale is 1, and the limit {SAMPLE_MAX}", at / 2, values[at]));
        }
        let (peak, mut reading) = (values.iter().fold(0.0, |peak, value| value.abs().max(peak)), Reading::new(name));
        warning.into_iter().for_each(|warning| reading.warn(warning));
        if peak > PEAK_USUAL_MAX {
            reading.warn(format_args!("its peak is {peak}, and full scale is 1; the results will be as loud"));
        }
        let track = Self { name: name.to_owned(), rate_hz, is_stereo, samples, clean: None };
        let (seconds, channels) = (track.seconds(), if is_stereo { "stereo" } else { "mono" });
        reading
            .print(format_args!("{seconds:.2} s of {channels} at {rate_hz} Hz, as {coding}, with a peak of {peak:.3}"));
        Ok(track)
    }

    /// Writes other samples with this track's rate and channels, as floats, which cannot clip.
    pub(super) fn write(&self, file: impl Write + Seek, samples: impl Iterator<Item = [f32; 2]>) -> Written {
        let channels = 1 + u16::from(self.is_stereo);
        let spec =
            WavSpec { channels, sample_rate: self.rate_hz, bits_per_sample: 32, sample_format: SampleFormat::Float };
        let mut writer = WavWriter::new(file, spec)?;
        for sample in samples {
            sample[..channels.into()].iter().try_for_each(|value| writer.write_sample(*value))?;
        }
        Ok(writer.finalize()?)
    }

    /// The blocks after which all of its output has come.
    pub(super) fn blocks(&self) -> usize {
        (self.samples.len() + HOP).div_ceil(BLOCK)
    }

    /// Silence follows the last sample.
    pub(super) fn block(&self, index: usize) -> Samples {
        let (rest, mut block) = (self.samples.get(index * BLOCK..).unwrap_or_default(), [[0.0; 2]; BLOCK]);
        let length = rest.len().min(BLOCK);
        block[..length].copy_from_slice(&rest[..length]);
        block
    }

    pub(super) fn seconds(&self) -> f64 {
        self.samples.len() as f64 / f64::from(self.rate_hz)
    }
}
