//! Dense networks from the weights of PyTorch's `nn.Linear`.

use std::collections::BTreeMap;

use ringfleet_abi::model::{BLOCK, DENSE, STEPS_MAX, WIDTH_MAX};
use ringfleet_records::{excerpt, names};

use super::target::Input;
use super::trained::{Body, Feature, Link, Trained};
use super::{Activation, Header, ModelOptions};
use crate::arrays::{Array, Container, Source};
use crate::element::{Dtype, Number};
use crate::error::{Result, refuse};

struct Layer<'a> {
    name: &'a str,
    outputs: usize,
    inputs: usize,
    weight: &'a Array,
    bias: Option<&'a Array>,
}

/// The bits of a layer's numbers. The weights are a row of inputs for each output.
struct Weights {
    inputs: usize,
    outputs: usize,
    weights: Vec<u32>,
    biases: Vec<u32>,
}

/// At least one layer.
pub(super) struct Network {
    layers: Vec<Weights>,
    hidden: Activation,
}

pub(super) fn read(container: Container, source: &mut dyn Source, options: &ModelOptions) -> Result<Trained> {
    let arrays = container.arrays(source)?;
    let layers = layers(&arrays)?;
    let order = names::list(&layers.iter().map(|layer| layer.name).collect::<Vec<_>>());
    let Some(features) = layers.first().map(|first| first.inputs) else { refuse!("it has no layers") };
    for (before, layer) in layers.iter().zip(&layers[1..]) {
        if layer.inputs != before.outputs {
            refuse!(
                "layer `{}` takes {} inputs, but `{}` has {} outputs; layers run in the order of their names: {order}",
                layer.name,
                layer.inputs,
                before.name,
                before.outputs
            );
        }
    }
    super::check_width(features)?;
    if options.activation == Some(Activation::Softmax) {
        refuse!("softmax can only follow the last layer");
    }
    if options.activation.is_none() && layers.len() > 1 {
        refuse!("the file does not say which activation follows the hidden layers; give one, such as relu");
    }
    let [hidden, output] = [options.activation, options.output].map(|given| given.unwrap_or(Activation::Identity));

    let steps = layers.iter().map(|layer| (layer.outputs.next_multiple_of(BLOCK) * (layer.inputs + 1)) as u64).sum();
    super::check_steps(steps)?;
    let mut network = Network { layers: Vec::new(), hidden };
    for layer in &layers {
        let weights = values(layer.weight, source)?;
        let biases = layer.bias.map(|bias| values(bias, source)).transpose()?.unwrap_or_default();
        network.layers.push(Weights { inputs: layer.inputs, outputs: layer.outputs, weights, biases });
    }
    let widths: String = layers.iter().map(|layer| format!("-{}", layer.outputs)).collect();
    let hidden = if layers.len() > 1 { format!(" ({order}), {hidden}") } else { String::new() };
    let description = format!("dense network {features}{widths}{hidden}, output {output}");
    Ok(Trained::new(description, vec![Feature::default(); features], Body::Dense(network), Link::from(output)))
}

impl Network {
    pub(super) fn outputs(&self) -> usize {
        self.layers.last().map_or(0, |last| last.outputs)
    }

    /// The network of one output. A feature of the handler that it does not take has weights of zero.
    pub(super) fn encode(&self, header: &Header, inputs: &[Input], output: usize) -> Result<Vec<u32>> {
        let (mut body, mut steps) = (Vec::<u32>::new(), 0);
        for (at, layer) in self.layers.iter().enumerate() {
            let is_last = at + 1 == self.layers.len();
            let (rows, activation) =
                if is_last { (output..output + 1, Activation::Identity) } else { (0..layer.outputs, self.hidden) };
            let columns: Vec<Option<usize>> = match at {
                0 => {
                    (0..header.features).map(|position| inputs.iter().position(|it| it.position == position)).collect()
                }
                _ => (0..layer.inputs).map(Some).collect(),
            };
            body.extend([columns.len() as u32, rows.len() as u32, activation.name_and_code().1, 0]);
            for start in rows.clone().step_by(BLOCK) {
                let block = || (start..start + BLOCK).map(|row| Some(row).filter(|row| rows.contains(row)));
                body.extend(block().map(|row| row.and_then(|row| layer.biases.get(row)).unwrap_or(&0)));
                for column in &columns {
                    body.extend(
                        block()
                            .map(|row| row.zip(*column).map_or(0, |(row, at)| layer.weights[row * layer.inputs + at])),
                    );
                }
                steps += (BLOCK * (columns.len() + 1)) as u64;
            }
        }
        Ok([header.words(DENSE, steps, self.layers.len())?, body].concat())
    }
}

/// In the natural order of their names.
fn layers(arrays: &[Array]) -> Result<Vec<Layer<'_>>> {
    let (mut layers, mut biases) = (Vec::new(), BTreeMap::new());
    for array in arrays {
        let (name, role) = array.name.rsplit_once('.').unwrap_or(("", &array.name));
        let shown = excerpt(&array.name);
        match (role, &array.shape[..]) {
            ("weight", &[outputs @ 1..=WIDTH_MAX, inputs]) if inputs <= STEPS_MAX as usize => {
                layers.push(Layer { name, outputs, inputs, weight: array, bias: None });
            }
            ("weight", shape @ [_, _]) => {
                refuse!("`{shown}` has shape {shape:?}, but a layer has 1 to {WIDTH_MAX} outputs")
            }
            ("weight", shape @ [_, _, ..]) => refuse!("convolutions are not supported; `{shown}` has shape {shape:?}"),
            ("weight" | "running_mean" | "running_var" | "num_batches_tracked", _) => {
                refuse!("normalisation layers are not supported; fold that of `{shown}` into a linear layer")
            }
            ("bias", _) => _ = biases.insert(name, array),
            ("", _) => refuse!("a lone array is not a model; a dense network has named weights and biases"),
            _ => refuse!("`{shown}` is not the `weight` or `bias` of a linear layer; other layers are not supported"),
        }
    }
    layers.sort_by(|a, b| names::by_numbers(a.name.as_bytes(), b.name.as_bytes()));
    for layer in &mut layers {
        layer.bias = biases.remove(layer.name);
        if let Some(bias) = layer.bias.filter(|bias| bias.shape != [layer.outputs]) {
            refuse!("`{}` has shape {:?}, but its layer has {} outputs", bias.name, bias.shape, layer.outputs);
        }
    }
    match biases.first_key_value() {
        Some((_, bias)) => refuse!("`{}` has no weight", excerpt(&bias.name)),
        None => Ok(layers),
    }
}

/// The bits of its numbers as `f32`, in C order.
fn values(array: &Array, source: &mut dyn Source) -> Result<Vec<u32>> {
    let (name, mut bits) = (excerpt(&array.name), vec![0; array.items()]);
    let member = match &array.members[..] {
        [member] if member.name.is_empty() => member,
        _ => refuse!("`{name}` is a structured array"),
    };
    if !matches!(member.dtype, Dtype::F32 | Dtype::F64 | Dtype::Narrow(_)) {
        refuse!("`{name}` is of type {}; weights are floats, and quantised networks are not supported", member.dtype);
    }
    array.for_each_item(source, &mut |position, item| {
        match member.dtype.number(item, member.is_big_endian) {
            Some(Number::Float(value)) if (value as f32).is_finite() => bits[position] = (value as f32).to_bits(),
            _ => refuse!("`{name}` has a value that is not a finite f32"),
        }
        Ok(())
    })?;
    Ok(bits)
}
