use std::io::Cursor;

use hound::{SampleFormat, WavSpec, WavWriter};
use ringfleet_app_actors::audio::BLOCK;
use ringfleet_app_actors::audio::serial::Serial;

use super::*;
use crate::driver::reading::assert_said;

fn wav<S: hound::Sample + Copy>(
    channels: u16,
    bits_per_sample: u16,
    sample_format: SampleFormat,
    values: &[S],
) -> Vec<u8> {
    let (mut file, spec) =
        (Cursor::new(Vec::new()), WavSpec { channels, sample_rate: 8000, bits_per_sample, sample_format });
    let mut writer = WavWriter::new(&mut file, spec).expect("a header");
    values.iter().for_each(|value| writer.write_sample(*value).expect("a sample"));
    writer.finalize().expect("whole samples");
    file.into_inner()
}

fn read(bytes: &[u8]) -> Result<Track, String> {
    Track::read("a", bytes, 1000)
}

#[test]
fn every_width_of_samples_has_full_scale_at_one_and_survives_writing() {
    let mut files = Vec::from(
        [8, 16, 24, 32].map(|bits| wav(2, bits, SampleFormat::Int, &[-1 << (bits - 1), 1_i32 << (bits - 2)])),
    );
    files.push(wav(2, 32, SampleFormat::Float, &[-1.0_f32, 0.5]));
    for file in files {
        assert_eq!(read(&file).expect("valid").samples, [[-1.0, 0.5]]);
    }
    let (mono, mut written) =
        (read(&wav(1, 16, SampleFormat::Int, &[8192_i16, -4096])).expect("valid"), Cursor::new(Vec::new()));
    mono.write(&mut written, mono.samples.iter().copied()).expect("written");
    let again = read(written.get_ref()).expect("valid");
    assert_eq!((again.samples, again.is_stereo, again.rate_hz), (vec![[0.25, 0.0], [-0.125, 0.0]], false, 8000));
}

#[test]
fn a_chunk_of_odd_length_and_the_header_of_a_pipe_change_no_sample() {
    let plain = wav(1, 16, SampleFormat::Int, &[8192_i16, -4096]);
    let odd = [&plain[..12], b"bext\x03\0\0\0abc\0", &plain[12..]].concat();
    let piped = [&plain[..40], &[0xff; 4], &plain[44..]].concat();
    for file in [&odd, &piped] {
        assert_eq!(read(file).expect("valid").samples, [[0.25, 0.0], [-0.125, 0.0]]);
    }
    assert!((0..odd.len()).all(|length| read(&odd[..length]).is_err()));
    assert!(read(&[piped, vec![0; 9000]].concat()).expect_err("too long").contains("all files together"));
}

/// A mono file whose samples have `bytes` bytes. With `valid_bits` it is extensible.
fn raw(tag: u16, bytes: u16, bits: u16, valid_bits: Option<u16>, data: &[u8]) -> Vec<u8> {
    let mut format = vec![valid_bits.map_or(tag, |_| 0xfffe), 1, 8000, 0, 0, 0, bytes, bits];
    format.extend(
        valid_bits.into_iter().flat_map(|valid| [22, valid, 4, 0, tag, 0, 0, 0x10, 0x80, 0xaa00, 0x3800, 0x719b]),
    );
    let format = Vec::from_iter(format.into_iter().flat_map(u16::to_le_bytes));
    let length = |chunk: &[u8]| (chunk.len() as u32).to_le_bytes();
    [&b"RIFF\0\0\0\0WAVEfmt "[..], &length(&format), &format, b"data", &length(data), data].concat()
}

#[test]
fn samples_are_read_as_their_header_declares() {
    let pair = [0.5, -0.25 + 1.0 / 8_388_608.0];
    let (high, low) = ([0, 0, 0, 0x40, 0, 1, 0, 0xe0], [0, 0, 0x40, 0, 1, 0, 0xe0, 0xff]);
    let doubles = pair.map(|value| f64::from(value).to_le_bytes()).concat();
    let plain = raw(1, 4, 32, None, &high);
    let sizes = [0, 8, 2].map(u64::to_le_bytes).concat();
    let rf64 =
        [&b"RF64\xff\xff\xff\xffWAVEds64\x18\0\0\0"[..], &sizes, &plain[12..40], &[0xff; 4], &high, b"LIST\0\0\0\0"];
    let rifx =
        b"RIFX\0\0\0\0WAVEfmt \0\0\0\x10\0\x01\0\x01\0\0\x1f\x40\0\0\0\0\0\x03\0\x18data\0\0\0\x06\x40\0\0\xe0\0\x01";
    for (file, samples, said) in [
        (raw(1, 4, 32, Some(24), &high), pair, "24-bit integers at the high end of 32 bits"),
        (raw(1, 4, 24, None, &high), pair, "24-bit integers at the high end of 32 bits"),
        (raw(1, 4, 24, None, &low), pair, "24-bit integers at the low end of 32 bits"),
        (raw(1, 3, 24, Some(20), &[0, 0, 0x40, 0, 0, 0xe0]), [0.5, -0.25], "20-bit integers"),
        (raw(3, 8, 64, None, &doubles), pair, "64-bit floats"),
        (raw(3, 8, 64, Some(64), &doubles), pair, "64-bit floats"),
        (raw(7, 1, 8, None, &[0x80, 0x7e]), [32_124.0 / 32_768.0, -8.0 / 32_768.0], "µ-law"),
        (raw(6, 1, 8, None, &[0xaa, 0x55]), [32_256.0 / 32_768.0, -8.0 / 32_768.0], "A-law"),
        (rf64.concat(), pair, "mono at 8000 Hz, as 32-bit integers"),
        (rifx.to_vec(), pair, "mono at 8000 Hz, as 24-bit integers"),
    ] {
        assert_eq!(read(&file).expect(said).samples, samples.map(|left| [left, 0.0]), "{said}");
        assert_said(&[said], 0);
    }
    assert!(read(&raw(1, 4, 32, Some(24), &low)).is_ok());
    assert_said(&["it declares 24 valid bits, but the lower ones are used too"], 1);
    assert!(read(&raw(2, 256, 4, None, &[0; 256])).is_err_and(|error| error.starts_with("it has format 0x2")));
}

#[test]
fn fuzz_wav_files() {
    let seeds = [
        wav(1, 16, SampleFormat::Int, &[8192_i16, -4096]),
        wav(2, 32, SampleFormat::Float, &[-1.0_f32, 0.5]),
        raw(1, 4, 24, None, &[1; 8]),
    ];
    ringfleet_seed::fuzz!(inputs: 200, max_len: 9, |plan| {
        let Some((seed, edits)) = plan.split_first() else { return };
        let mut bytes = seeds[usize::from(*seed) % seeds.len()].clone();
        for [at, byte] in edits.as_chunks().0 {
            let at = usize::from(*at) % bytes.len();
            bytes[at] = *byte;
        }
        let Ok(track) = read(&bytes) else { return };
        assert!((1..bytes.len()).contains(&track.samples.len()), "{} samples", track.samples.len());
        assert!(track.samples.as_flattened().iter().all(|sample| sample.is_finite()), "{track:?}");
    });
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_its_cause() {
    let good = wav(1, 16, SampleFormat::Int, &[1_i16; 10]);
    let cases = [
        (b"ID3\x04 an MP3 file".to_vec(), "it must be a WAV file"),
        (Vec::new(), "it must be a WAV file"),
        (good[..good.len() - 5].to_vec(), "it ends after 7 of 10 samples"),
        (wav(6, 16, SampleFormat::Int, &[0_i16; 6]), "it has 6 channels"),
        (wav::<i16>(1, 16, SampleFormat::Int, &[]), "no samples"),
        (wav(1, 16, SampleFormat::Int, &[0_i16; 1001]), "announces 1001 samples"),
        (wav(2, 32, SampleFormat::Float, &[0.0, 0.0, 0.0, f32::NAN]), "sample 1 is NaN"),
    ];
    for (file, cause) in cases {
        let said = read(&file).expect_err(cause);
        assert!(said.contains(cause), "{said}");
    }
}

#[test]
fn flags_that_do_not_fit_the_files_are_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let refusal =
        |args: AudioArgs| Audio::open(Some(folder.path()), &args).err().map(|error| error.text).unwrap_or_default();
    assert!(refusal(AudioArgs::default()).ends_with("the folder has no .wav file"));
    for name in ["a.wav", "b.WAV"] {
        std::fs::write(folder.path().join(name), wav(1, 16, SampleFormat::Int, &[1_i16])).expect("written");
    }
    std::fs::write(folder.path().join("._a.wav"), "not sound").expect("written");
    assert_eq!(refusal(AudioArgs::default()), "");
    assert!(refusal(AudioArgs { streams: Some(1), ..AudioArgs::default() }).contains("2 files need as many --streams"));
    assert!(refusal(AudioArgs { effect: Some(EffectName::Separate), ..AudioArgs::default() }).ends_with("a is mono"));
    assert!(
        refusal(AudioArgs { out: Some(folder.path().join(".")), ..AudioArgs::default() })
            .contains("the same as --input")
    );
}

#[test]
fn both_effects_raise_the_signal_to_noise_ratio() {
    let track = Track::generate(1, 8);
    let clean = track.clean.as_deref().expect("generated");
    for effect in [Effect::Denoise, Effect::Direct] {
        let mut output = track.samples.clone();
        output.resize(8 * BLOCK, [0.0; 2]);
        Serial::new(effect, track.rate_hz).process(&mut output);
        let gain_db = snr_db(clean, &output[HOP..]) - snr_db(clean, &track.samples);
        assert!(gain_db > 6.0, "{effect:?}: {gain_db}");
    }
}

#[test]
fn scattering_visits_every_stream_once() {
    for count in [1, 127, 129, 1000] {
        let mut keys = Vec::from_iter(client::scattered(count));
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(0..count));
    }
}
