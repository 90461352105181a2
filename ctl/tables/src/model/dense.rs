//! Dense networks from the weights of PyTorch's `nn.Linear`.

use std::collections::BTreeMap;

use ringfleet_abi::model::{BLOCK, DENSE, STEPS_MAX, WIDTH_MAX};
use ringfleet_records::{excerpt, names};

use super::{Activation, Header, ImportedModel, ModelOptions, check_features};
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

pub(super) fn import(
    container: Container,
    source: &mut dyn Source,
    features: usize,
    options: &ModelOptions,
) -> Result<ImportedModel> {
    let arrays = container.arrays(source)?;
    let layers = layers(&arrays)?;
    let order = names::list(&layers.iter().map(|layer| layer.name).collect::<Vec<_>>());
    let (Some(first), Some(last)) = (layers.first(), layers.last()) else { refuse!("it has no layers") };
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
    if last.outputs != 1 {
        refuse!(
            "multi-output networks are not supported; the last layer, `{}`, has {} outputs",
            last.name,
            last.outputs
        );
    }
    check_features(first.inputs, &[], features)?;
    if options.activation.is_none() && layers.len() > 1 {
        refuse!("the file does not say which activation follows the hidden layers; give one, such as relu");
    }
    let [hidden, output] = [options.activation, options.output].map(|given| given.unwrap_or(Activation::Identity));

    let steps = layers.iter().map(|layer| (layer.outputs.next_multiple_of(BLOCK) * (layer.inputs + 1)) as u64).sum();
    let mut words = Header { features, output, base: 0.0, scale: 1.0 }.words(DENSE, steps, layers.len())?;
    for (at, layer) in layers.iter().enumerate() {
        let activation = if at + 1 < layers.len() { hidden } else { Activation::Identity };
        words.extend([layer.inputs as u32, layer.outputs as u32, activation.name_and_code().1, 0]);
        let weights = values(layer.weight, source)?;
        let biases = layer.bias.map(|bias| values(bias, source)).transpose()?.unwrap_or_default();
        for start in (0..layer.outputs).step_by(BLOCK) {
            words.extend((start..start + BLOCK).map(|row| biases.get(row).copied().unwrap_or(0)));
            for input in 0..layer.inputs {
                words.extend(
                    (start..start + BLOCK).map(|row| weights.get(row * layer.inputs + input).copied().unwrap_or(0)),
                );
            }
        }
    }
    let widths: String = layers.iter().map(|layer| format!("-{}", layer.outputs)).collect();
    let hidden = if layers.len() > 1 { format!(" ({order}), {hidden}") } else { String::new() };
    let description = format!("dense network {features}{widths}{hidden}, output {output}");
    Ok(ImportedModel { words, description, feature_names: Vec::new() })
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
