//! The `audio` application: every stream is asked to process one block after the other, and answers with its output.

pub(crate) mod bench;
mod client;
mod spectrogram;
#[cfg(test)]
mod tests;
mod track;
mod wav;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use ringfleet_actor::AnyActor;
use ringfleet_app_actors::audio::stream::Stream;
use ringfleet_app_actors::audio::{Effect, HOP};
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::error::{CtlError, CtlResult};

use self::client::{Received, Streams};
use self::track::Track;
use crate::driver::checks::Checks;
use crate::driver::output::{Csv, Folder, Written};
use crate::driver::stream::flush;
use crate::driver::wide::dense_set;
use crate::driver::{Application, Stage};

const ATTEMPT: &str = "reading the command line";
const STREAMS_MAX: u32 = 65_536;
const SHARDS_MAX: u64 = 256;
/// The built-in input: so many streams, which share so many different tracks of so many blocks.
const GENERATED_STREAMS: u32 = 1024;
const GENERATED_TRACKS: u64 = 7;
const GENERATED_BLOCKS: usize = 12;
/// The tracks that the report lists.
const ROWS_MAX: usize = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum EffectName {
    #[default]
    Denoise,
    Separate,
    None,
}

impl EffectName {
    /// The effect, and the end of the name of its output.
    fn meaning(self) -> (Effect, &'static str) {
        match self {
            Self::Denoise => (Effect::Denoise, "denoised"),
            Self::Separate => (Effect::Direct, "direct"),
            Self::None => (Effect::Copy, "copy"),
        }
    }
}

/// The flags of `demo --app audio`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct AudioArgs {
    /// audio: the folder for the resulting WAV files and their spectrograms.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// audio: lower steady noise, split stereo into direct and ambient sound, or only transform [default: denoise].
    #[arg(long, value_enum)]
    effect: Option<EffectName>,
    /// audio: the number of streams, which take the files in turn [default: one for each file; built in: 1024].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(STREAMS_MAX)))]
    streams: Option<u32>,
}

/// The application with its input.
pub(crate) struct Audio {
    streams: Streams,
    effect: EffectName,
    out: Option<Folder>,
}

impl Audio {
    /// Reads the files, or generates the built-in streams.
    pub(crate) fn open(input: Option<&Path>, args: &AudioArgs) -> CtlResult<Self> {
        let effect = args.effect.unwrap_or_default();
        let tracks = match input {
            Some(path) => Track::open(path)?,
            None => generate(args.streams.unwrap_or(GENERATED_STREAMS).into(), GENERATED_BLOCKS),
        };
        let count = args.streams.unwrap_or(if input.is_some() { tracks.len() as u32 } else { GENERATED_STREAMS });
        if (count as usize) < tracks.len() || count > STREAMS_MAX {
            let files = tracks.len();
            return Err(CtlError::usage(
                ATTEMPT,
                format!("{files} files need as many --streams, at most {STREAMS_MAX}"),
            ));
        }
        if let Some(mono) = tracks.iter().find(|track| effect == EffectName::Separate && !track.is_stereo) {
            let cause = format!("--effect separate compares two channels, and {} is mono", mono.name);
            return Err(CtlError::usage(ATTEMPT, out::escape_controls(&cause)));
        }
        let real = |path: Option<&Path>| path.and_then(|path| path.canonicalize().ok());
        if real(input).is_some_and(|input| Some(input) == real(args.out.as_deref())) {
            return Err(CtlError::usage(
                ATTEMPT,
                "--out is the same as --input, where results could replace recordings",
            ));
        }
        let out = args.out.as_deref().map(Folder::create).transpose()?;
        Ok(Self { streams: Streams::new(tracks, count.into(), effect.meaning().0), effect, out })
    }

    fn write(&self, folder: &Folder, track: &Track, output: &[[f32; 2]]) -> CtlResult {
        let name = |part: &str| format!("{}-{part}.wav", track.name);
        folder.write(&name(self.effect.meaning().1), |file| track.write(file, output.iter().copied()))?;
        let picture = format!("{}-spectrogram.svg", track.name);
        folder.write(&picture, |file| spectrogram::write(file, track, output, self.effect.meaning().1))?;
        if track.clean.is_some() {
            folder.write(&name("input"), |file| track.write(file, track.samples.iter().copied()))?;
        }
        if self.effect == EffectName::Separate {
            folder.write(&name("ambient"), |file| track.write(file, less(&track.samples, output)))?;
        }
        Ok(())
    }
}

fn generate(streams: u64, blocks: usize) -> Vec<Track> {
    (0..GENERATED_TRACKS.min(streams)).map(|seed| Track::generate(seed + 1, blocks)).collect()
}

fn less(a: &[[f32; 2]], b: &[[f32; 2]]) -> impl Iterator<Item = [f32; 2]> {
    a.iter().zip(b).map(|(a, b)| [a[0] - b[0], a[1] - b[1]])
}

fn energy(samples: impl Iterator<Item = [f32; 2]>) -> f64 {
    samples.flatten().map(|value| f64::from(value).powi(2)).sum()
}

/// The ratio of the signal to all else, in decibels.
fn snr_db(clean: &[[f32; 2]], samples: &[[f32; 2]]) -> f64 {
    10.0 * (energy(clean.iter().copied()) / energy(less(samples, clean))).log10()
}

/// A track's name and length, the share of its energy that is kept and removed, and its quality if the clean signal is known.
fn row(track: &Track, output: &[[f32; 2]]) -> [String; 6] {
    let whole = energy(track.samples.iter().copied()).max(f64::MIN_POSITIVE);
    let share = |part: f64| format!("{:.1}%", 100.0 * part / whole);
    let snr =
        |samples| track.clean.as_ref().map_or("-".to_owned(), |clean| format!("{:.1} dB", snr_db(clean, samples)));
    let (kept, removed) = (share(energy(output.iter().copied())), share(energy(less(&track.samples, output))));
    [track.name.clone(), format!("{:.2}", track.seconds()), kept, removed, snr(&track.samples), snr(output)]
}

impl Application for Audio {
    type Told = (Self, Received);

    const SETS: (&'static str, &'static str) = ("audio.yaml", "");
    const UNIT: &'static str = "blocks";

    fn sets(&self) -> String {
        dense_set(Stream::TYPE_NAME, self.streams.count, SHARDS_MAX)
    }

    fn units(&self) -> u64 {
        self.streams.blocks()
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        csv.header("track left right")?;
        for track in &self.streams.tracks {
            track.samples.iter().try_for_each(|sample| csv.cells([&track.name]).cells(sample).end())?;
        }
        Ok(())
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Self::Told> {
        let (rounds, started, mut received) = (self.streams.rounds(), stage.env.now(), Received::default());
        for round in 1..=rounds {
            if 2 * round > rounds {
                stage.half_way.reach();
            }
            if round == rounds {
                stage.half_way.wait_done().await;
            }
            self.streams.round(stage, round - 1, &mut received).await?;
            stage.half_way.pace(stage.env).await;
            if let Some(span) = stage.span_min {
                stage.env.sleep_until(started + span.mul_f64(round as f64 / rounds as f64)).await;
            }
        }
        flush(stage.env, stage.session, "streaming").await?;
        Ok((self, received))
    }

    fn summary((audio, received): &Self::Told, took: Duration) -> String {
        let seconds: f64 = (0..audio.streams.count).map(|key| audio.streams.track(key).seconds()).sum();
        let (streams, blocks) = (thousands(audio.streams.count), thousands(received.blocks));
        format!("{streams} streams, {blocks} blocks, {seconds:.1} s of sound in {:.1} s", took.as_secs_f64())
    }

    async fn judge((audio, received): Self::Told, _: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let mut table = Table::new(&["TRACK", "SECONDS", "ENERGY KEPT", "REMOVED", "SNR BEFORE", "SNR AFTER"]);
        let tracks = &audio.streams.tracks;
        for (at, (track, output)) in tracks.iter().zip(&received.outputs).enumerate() {
            let output = &output[HOP..][..track.samples.len()];
            if at < ROWS_MAX {
                table.row(row(track, output));
            }
            if let Some(folder) = &audio.out {
                audio.write(folder, track, output)?;
            }
        }
        let more =
            if tracks.len() > ROWS_MAX { format!("and {} more\n", tracks.len() - ROWS_MAX) } else { String::new() };
        out::write_text(&format!("{}{more}\n", table.render()))?;
        match &audio.out {
            Some(folder) => out::say(format_args!("wrote the results to {}", folder.0.display())),
            None => out::say("--out DIR would write the results as WAV files, with spectrograms"),
        }
        let what = "every block of every stream matches a serial computation bit for bit";
        checks.check(what, received.wrong.is_none(), || received.wrong.clone().unwrap_or_default());
        Ok(())
    }
}
