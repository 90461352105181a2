//! ONNX graphs that are one tree ensemble, with the operators that converters put around it.
//!
//! Any other operator between an input and the scores is refused. Labels are not computed.

mod ensemble;
mod protobuf;

use std::collections::BTreeMap;

use ringfleet_abi::model::FEATURES_MAX;
use ringfleet_records::excerpt;

use self::protobuf::Message;
use super::Activation;
use super::trained::{Body, Feature, Link, Trained};
use crate::error::{Result, refuse};

/// Element types of tensors.
const FLOAT: i64 = 1;
const DOUBLE: i64 = 11;

const ENSEMBLES: [&str; 3] = ["TreeEnsembleRegressor", "TreeEnsembleClassifier", "TreeEnsemble"];

/// A `NodeProto`.
struct Operator<'a> {
    kind: &'a str,
    inputs: Vec<&'a str>,
    outputs: Vec<&'a str>,
    attributes: BTreeMap<&'a str, Message<'a>>,
}

impl<'a> Operator<'a> {
    fn parse(node: &Message<'a>) -> Result<Self> {
        let attributes = node.messages(5)?.into_iter().map(|it| (it.text(1), it)).collect();
        Ok(Self { kind: node.text(4), inputs: node.texts(1), outputs: node.texts(2), attributes })
    }

    /// An attribute that is a number, a list of them or a tensor, perhaps under the name `NAME_as_tensor`. Empty if it is absent.
    fn numbers(&self, name: &str) -> Result<Vec<f64>> {
        let found = self.attributes.get(&*format!("{name}_as_tensor")).or_else(|| self.attributes.get(name));
        let Some(attribute) = found else { return Ok(Vec::new()) };
        let integers = [attribute.integers(3)?, attribute.integers(8)?].concat().into_iter().map(|it| it as f64);
        Ok([attribute.fixed(7, single), integers.collect(), tensor(&attribute.message(5)?)?].concat())
    }

    /// An attribute that is a string or a list of them.
    fn texts(&self, name: &str) -> Vec<&'a str> {
        self.attributes.get(name).map(|it| [it.texts(4), it.texts(9)].concat()).unwrap_or_default()
    }

    /// Whether its first output has the numbers of its first input. `precision` becomes the narrower type of a cast.
    fn is_copy(&self, precision: &mut i64) -> Result<bool> {
        Ok(match self.kind {
            "Identity" | "Reshape" | "Flatten" | "Squeeze" | "Unsqueeze" | "ZipMap" => true,
            "Cast" if self.numbers("to")? == [FLOAT as f64] => {
                *precision = FLOAT;
                true
            }
            "Cast" => self.numbers("to")? == [DOUBLE as f64],
            _ => false,
        })
    }
}

fn single(bytes: [u8; 4]) -> f64 {
    f32::from_le_bytes(bytes).into()
}

/// The numbers of a `TensorProto`.
fn tensor(tensor: &Message<'_>) -> Result<Vec<f64>> {
    if tensor.bytes(13).next().is_some() {
        refuse!("its tensors are in another file; save it without external data");
    }
    let raw = match tensor.integers(2)?[..] {
        [FLOAT] => tensor.fixed(9, single),
        [DOUBLE] => tensor.fixed(9, f64::from_le_bytes),
        [2] => tensor.fixed(9, |[byte]: [u8; 1]| byte.into()),
        [7] => tensor.fixed(9, |bytes| i64::from_le_bytes(bytes) as f64),
        _ => Vec::new(),
    };
    let integers = [tensor.integers(5)?, tensor.integers(7)?].concat().into_iter().map(|it| it as f64).collect();
    Ok([raw, tensor.fixed(4, single), tensor.fixed(10, f64::from_le_bytes), integers].concat())
}

struct Graph<'a> {
    /// Each after those that it reads from.
    operators: Vec<Operator<'a>>,
    constants: BTreeMap<&'a str, Vec<f64>>,
    inputs: Vec<Message<'a>>,
    outputs: Vec<&'a str>,
}

pub(super) fn read(bytes: &[u8]) -> Result<Trained> {
    let graph = Graph::parse(&Message::parse(bytes)?.message(7)?)?;
    let mut found = (0..graph.operators.len()).filter(|at| ENSEMBLES.contains(&graph.operators[*at].kind));
    let (Some(at), None) = (found.next(), found.next()) else {
        refuse!("an ONNX model must have exactly one tree ensemble; save a dense network as safetensors")
    };
    let (features, columns, precision) = graph.features(at)?;
    let mut model = ensemble::read(&graph.operators[at], features, &columns)?;
    model.compares_f64 = precision == DOUBLE;
    graph.follow_scores(at, &mut model)?;
    Ok(model)
}

impl<'a> Graph<'a> {
    fn parse(graph: &Message<'a>) -> Result<Self> {
        let operators = graph.messages(1)?.iter().map(Operator::parse).collect::<Result<Vec<_>>>()?;
        let mut constants = BTreeMap::new();
        for constant in graph.messages(5)? {
            constants.insert(constant.text(8), tensor(&constant)?);
        }
        for constant in operators.iter().filter(|it| it.kind == "Constant") {
            constants.insert(constant.outputs.first().copied().unwrap_or_default(), constant.numbers("value")?);
        }
        let inputs = graph.messages(11)?.into_iter().filter(|it| !constants.contains_key(it.text(1))).collect();
        Ok(Self { operators, constants, inputs, outputs: graph.messages(12)?.iter().map(|it| it.text(1)).collect() })
    }

    /// The columns of all inputs, those among them that the ensemble gets, and their type. Inputs of one column each give the names.
    fn features(&self, ensemble: usize) -> Result<(Vec<Feature>, Vec<usize>, i64)> {
        let (mut features, mut columns, mut precision) = (Vec::new(), BTreeMap::new(), FLOAT);
        for input in &self.inputs {
            let (name, of_tensor) = (input.text(1), input.message(2)?.message(1)?);
            let width = of_tensor.message(2)?.messages(1)?.last().map(|size| size.integers(1)).transpose()?;
            let Some(&[width]) =
                width.as_deref().filter(|it| it.iter().all(|it| (1..=FEATURES_MAX as i64).contains(it)))
            else {
                refuse!("its input `{}` does not have 1 to {FEATURES_MAX} columns", excerpt(name))
            };
            super::check_width(features.len() + width as usize)?;
            if of_tensor.integers(1)? == [DOUBLE] {
                precision = DOUBLE;
            }
            columns.insert(name, (features.len()..).take(width as usize).collect::<Vec<_>>());
            features.extend((0..width).map(|_| Feature { name: name.to_owned(), ..Feature::default() }));
        }
        if self.inputs.len() == 1 || features.len() != self.inputs.len() {
            features.fill(Feature::default());
        }
        for operator in self.operators[..ensemble].iter().filter(|it| it.kind != "Constant") {
            let read = |name: &&str| columns.get(name).cloned();
            let first = operator.inputs.first().and_then(read);
            let made = match operator.kind {
                "Concat"
                    if matches!(operator.numbers("axis")?[..], [1.0 | -1.0])
                        && operator.inputs.len() <= FEATURES_MAX =>
                {
                    operator.inputs.iter().map(read).collect::<Option<Vec<_>>>().map(|parts| parts.concat())
                }
                "ArrayFeatureExtractor" => {
                    let picked = operator.inputs.get(1).and_then(|name| self.constants.get(name)).zip(first);
                    picked.and_then(|(picked, from)| picked.iter().map(|at| from.get(*at as usize).copied()).collect())
                }
                _ if operator.is_copy(&mut precision)? => first,
                _ => None,
            };
            match (made.filter(|made| made.len() <= FEATURES_MAX), operator.outputs.first()) {
                (Some(made), Some(name)) => _ = columns.insert(name, made),
                _ => refuse!(
                    "its operator `{}` is not supported before the trees; prepare the features in the handler",
                    excerpt(operator.kind)
                ),
            }
        }
        match self.operators[ensemble].inputs.first().and_then(|name| columns.remove(name)) {
            Some(columns) => Ok((features, columns, precision)),
            None => refuse!("its trees read none of its inputs"),
        }
    }

    /// Follows the scores to an output of the graph, and folds what happens to them into the model.
    fn follow_scores(&self, ensemble: usize, model: &mut Trained) -> Result<()> {
        let mut name = self.operators[ensemble].outputs.last().copied().unwrap_or_default();
        for operator in &self.operators[ensemble + 1..] {
            if self.outputs.contains(&name) || !operator.inputs.contains(&name) || operator.kind == "ArgMax" {
                continue;
            }
            let factor = match operator.inputs[..] {
                [first, second] if first == name => self.constants.get(second),
                [first, _] if operator.kind == "Mul" => self.constants.get(first),
                _ => None,
            };
            let factor = match (operator.kind, factor.map(Vec::as_slice)) {
                ("Mul", Some(&[factor])) => Some(factor),
                ("Div", Some(&[divisor])) => Some(1.0 / divisor),
                _ => None,
            };
            match (operator.kind, model.link, factor, &mut model.body) {
                (_, _, Some(1.0), _) => {}
                (_, Link::Each(Activation::Identity), Some(factor), _) => model.scale *= factor,
                (_, Link::Each(Activation::Exp), Some(factor), Body::Trees(sums)) if factor > 0.0 => {
                    sums.iter_mut().for_each(|sum| sum.base += (factor.ln() / model.scale) as f32);
                }
                ("Exp", Link::Each(Activation::Identity), ..) => model.link = Link::Each(Activation::Exp),
                ("Sigmoid", Link::Each(Activation::Identity), ..) => model.link = Link::Each(Activation::Sigmoid),
                _ if operator.is_copy(&mut 0)? => {}
                (kind, ..) => refuse!("its operator `{}` is not supported after the trees", excerpt(kind)),
            }
            name = operator.outputs.first().copied().unwrap_or_default();
        }
        if !self.outputs.contains(&name) {
            refuse!("no output has the scores of its trees");
        }
        Ok(())
    }
}
