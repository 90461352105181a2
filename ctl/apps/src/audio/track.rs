//! Recordings: from WAV files or generated, and to WAV files.

use std::f32::consts::TAU;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read, Seek, Write};
use std::path::Path;

use hound::{SampleFormat, WavReader, WavSpec, WavWriter};
use ringfleet_abi::hash::mix64;
use ringfleet_app_actors::audio::{BLOCK, HOP, SAMPLE_MAX, Samples};
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};

use crate::driver::output::Written;

/// Of all files together. The client holds them three times: as input, as output and as the reference's output.
const SAMPLES_MAX: usize = 1 << 27;
const GENERATED_RATE_HZ: u32 = 16_000;
const RATE_MAX_HZ: u32 = 10_000_000;

/// A program that writes to a pipe cannot go back to its header, and announces at least so many bytes.
const UNKNOWN_BYTES: u64 = 0x7fff_0000;

/// The same WAV file with only its format and its samples, because hound stumbles over chunks of odd or unknown length.
fn essential_chunks(mut file: impl Read, samples_max: usize) -> io::Result<impl Read> {
    let mut kept = vec![0; 12];
    file.read_exact(&mut kept)?;
    while kept.starts_with(b"RIFF") {
        let (mut name, mut length) = ([0; 4], [0; 4]);
        file.read_exact(&mut name)?;
        file.read_exact(&mut length)?;
        let (bytes, mut content) = (u64::from(u32::from_le_bytes(length)), Vec::new());
        match &name {
            b"data" if bytes >= UNKNOWN_BYTES => {
                // Whole samples of any size, and more of them than are allowed.
                file.by_ref().take((samples_max as u64 / 3 + 1) * 24).read_to_end(&mut content)?;
                length = (content.len() as u32).to_le_bytes();
            }
            b"data" => {}
            b"fmt " if kept.len() == 12 && bytes <= 64 => _ = file.by_ref().take(bytes).read_to_end(&mut content)?,
            _ => {
                io::copy(&mut file.by_ref().take(bytes + bytes % 2), &mut io::sink())?;
                continue;
            }
        }
        kept.extend(name.into_iter().chain(length).chain(content));
        if name == *b"data" {
            break;
        }
    }
    Ok(Cursor::new(kept).chain(file))
}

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
            paths
                .retain(|path| path.extension().is_some_and(|end| end.eq_ignore_ascii_case("wav")) && !is_hidden(path));
            paths.sort();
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

    pub(super) fn read(name: &str, file: impl Read, room: usize) -> Result<Self, String> {
        let advice =
            "it must be a WAV file with integer or 32-bit float samples; `ffmpeg -i IN OUT.wav` converts others";
        let file = essential_chunks(file, room).map_err(|error| format!("it has no samples: {error}; {advice}"))?;
        let mut reader = WavReader::new(file).map_err(|error| format!("{error}; {advice}"))?;
        let WavSpec { channels, sample_rate: rate_hz, bits_per_sample, sample_format } = reader.spec();
        let (channels, length) = (usize::from(channels), reader.duration() as usize);
        if channels > 2 {
            return Err(format!("it has {channels} channels; only mono and stereo are supported"));
        }
        if !(1..=RATE_MAX_HZ).contains(&rate_hz) {
            return Err(format!("its sample rate of {rate_hz} Hz is not between 1 and {RATE_MAX_HZ}"));
        }
        if length == 0 {
            return Err("its header says that it has no samples".to_owned());
        }
        if length > room {
            return Err(format!(
                "its header announces {length} samples, and all files together may have {SAMPLES_MAX}"
            ));
        }
        let full_scale = 2.0_f32.powi(i32::from(bits_per_sample) - 1);
        let values: Box<dyn Iterator<Item = hound::Result<f32>> + '_> = match sample_format {
            SampleFormat::Float => Box::new(reader.samples::<f32>()),
            SampleFormat::Int => Box::new(reader.samples::<i32>().map(move |value| Ok(value? as f32 / full_scale))),
        };
        let mut samples = Vec::new();
        for (at, value) in values.enumerate() {
            let (n, channel) = (at / channels, at % channels);
            let value = value.map_err(|error| match error {
                hound::Error::IoError(error) => format!("it ends after {n} of {length} samples: {error}"),
                error => format!("{error}; {advice}"),
            })?;
            if !(-SAMPLE_MAX..=SAMPLE_MAX).contains(&value) {
                return Err(format!("sample {n} is {value}; full scale is 1, and the limit {SAMPLE_MAX}"));
            }
            samples.resize(n + 1, [0.0; 2]);
            samples[n][channel] = value;
        }
        Ok(Self { name: name.to_owned(), rate_hz, is_stereo: channels == 2, samples, clean: None })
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
