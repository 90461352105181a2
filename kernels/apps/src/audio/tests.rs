use ringfleet_actor::TypeRegistry;
use ringfleet_actor::testing::TestRuntime;

use super::serial::Serial;
use super::stream::Stream;
use super::{BLOCK, Block, Effect, HOP, Output, Processed, ProcessedAsked, Repeat, SAMPLE_MAX, Samples};

/// A window of nine frames, which ends inside a block.
const RATE_HZ: u32 = 2400;

fn runtime() -> TestRuntime {
    TestRuntime::new(TypeRegistry::new(super::types()).expect("one type"))
}

/// A tone on both channels, and other noise on each.
fn samples(block: u64) -> Samples {
    std::array::from_fn(|n| {
        let n = block * BLOCK as u64 + n as u64;
        let noise = |factor: u64| ((n * n * factor) % 1009) as f32 / 10_000.0 - 0.05;
        let tone = (n as f32 * 0.3).sin() * block as f32 / 8.0;
        [tone + noise(7), 0.5 * tone + noise(11)]
    })
}

fn ask(runtime: &mut TestRuntime, index: u64, effect: Effect, samples: Samples) -> Output {
    runtime.request(Stream::at(0), &Block { index, effect, rate_hz: RATE_HZ, samples }).expect("an answer")
}

fn bits(samples: &[[f32; 2]]) -> Vec<u32> {
    samples.as_flattened().iter().map(|sample| sample.to_bits()).collect()
}

#[test]
fn every_effect_has_the_bits_of_the_reference_also_for_silence_and_the_loudest_samples() {
    for effect in [Effect::Copy, Effect::Denoise, Effect::Direct] {
        let (mut runtime, mut serial) = (runtime(), Serial::new(effect, RATE_HZ));
        let blocks = (0..5).map(samples).chain([[[0.0; 2]; BLOCK], [[SAMPLE_MAX, -SAMPLE_MAX]; BLOCK]]);
        for (index, mut block) in (0..).zip(blocks) {
            let output = ask(&mut runtime, index, effect, block);
            serial.process(&mut block);
            assert!(bits(output.hops.as_flattened()) == bits(&block), "{effect:?}, block {index}");
            assert!(block.as_flattened().iter().all(|sample| sample.is_finite()), "{effect:?}, block {index}");
        }
    }
}

#[test]
fn without_an_effect_the_output_is_the_input_one_hop_later() {
    let (mut runtime, input) = (runtime(), [samples(3), samples(4)]);
    let output = [0, 1].map(|index| ask(&mut runtime, index as u64, Effect::Copy, input[index]).hops);
    let pairs = output.as_flattened().as_flattened()[HOP..].iter().zip(input.as_flattened());
    let error = pairs.map(|(a, b)| (a[0] - b[0]).abs() + (a[1] - b[1]).abs()).fold(0.0, f32::max);
    assert!(error < 1e-6, "{error}");
}

#[test]
fn a_block_that_is_not_the_next_changes_nothing() {
    let mut runtime = runtime();
    let first = ask(&mut runtime, 0, Effect::Denoise, samples(0));
    for index in [0, 2] {
        let again = ask(&mut runtime, index, Effect::Denoise, samples(1));
        assert!(again.blocks == 1 && again.hops == first.hops);
    }
}

#[test]
fn repeating_is_sending_the_last_block_again() {
    let (mut runtime, mut serial) = (runtime(), Serial::new(Effect::Denoise, RATE_HZ));
    ask(&mut runtime, 0, Effect::Denoise, samples(2));
    runtime.tell(Stream::at(0), &Repeat { until: 3 });
    let processed: Processed = runtime.request(Stream::at(0), &ProcessedAsked {}).expect("an answer");
    assert_eq!(processed.blocks, 3);
    let mut blocks = [samples(2); 4];
    serial.process(blocks.as_flattened_mut());
    assert!(bits(ask(&mut runtime, 3, Effect::Denoise, samples(2)).hops.as_flattened()) == bits(&blocks[3]));
}
