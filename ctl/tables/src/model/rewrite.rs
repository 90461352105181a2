//! Changes trees so that they take what the handler passes: `f32`, in its order, with its categories and its marker of missing values.

use super::forest::{Node, Test, check_set_words, set_of};
use super::target::{Input, Passed};
use super::thresholds::Cuts;
use super::trained::{Body, Codes, Feature, Trained, number};
use crate::error::{Result, refuse};

/// Larger values of categories are found by a search, because a set has a bit for each smaller one.
const SET_VALUE_MAX: f32 = 16_383.0;

/// Pairs of what the handler passes and what the library's trees would get for it.
type Recoding = Vec<(f32, f32)>;

pub(super) fn apply(model: &mut Trained, inputs: &[Input], cuts: &[Cuts], width: usize) -> Result<()> {
    let recodings = (0..inputs.len()).map(|at| recoding(model, at, &inputs[at].passed)).collect::<Result<Vec<_>>>()?;
    let Trained { body: Body::Trees(sums), features, missing, .. } = model else { return Ok(()) };
    let (marker, count, mut set_words) = (missing.filter(|marker| !marker.is_nan()), features.len(), 0);
    for sum in sums {
        for mut tree in std::mem::take(&mut sum.trees) {
            tree = tree.rewritten(count, |node, _| Ok(narrowed(node, cuts)))?;
            if let Some(marker) = marker {
                tree = tree.rewritten(count, |node, more| match node {
                    Node::Split { feature, .. } if features[feature].ignores_marker => Ok(node),
                    _ => Ok(with_marker(node, marker, more)),
                })?;
            }
            tree = tree.rewritten(count, |node, more| {
                let Node::Split { feature, .. } = node else { return Ok(node) };
                let Some(recoding) = &recodings[feature] else {
                    return Ok(with_null_code(node, &features[feature], more));
                };
                let node = recoded(&node, feature, recoding, more);
                if let Node::Split { test: Test::Among(set), .. } = &node {
                    set_words += set.len();
                    check_set_words(set_words)?;
                }
                Ok(node)
            })?;
            sum.trees.push(tree.rewritten(width, |mut node, _| {
                if let Node::Split { feature, .. } = &mut node {
                    *feature = inputs[*feature].position;
                }
                Ok(node)
            })?);
        }
    }
    Ok(())
}

fn recoding(model: &Trained, at: usize, passed: &Passed) -> Result<Option<Recoding>> {
    let own = &model.features[at].categories;
    let value = |text: &str| number(text).map(|value| value as f32 + 0.0);
    let mut pairs: Recoding = match passed {
        Passed::Plain => return Ok(None),
        Passed::Value if own.is_empty() => return Ok(None),
        Passed::Value => own.iter().zip(0..).filter_map(|(it, code)| Some((value(it)?, code as f32))).collect(),
        Passed::Position(listed) => {
            let codes = Codes::new(own);
            let theirs = |it: &str| if own.is_empty() { value(it) } else { codes.of(it).map(|code| code as f32) };
            listed.iter().zip(0..).filter_map(|(it, position)| Some((position as f32, theirs(it)?))).collect()
        }
    };
    if matches!(model.body, Body::Dense(_)) {
        refuse!("the handler passes `{}` as a category, which a dense network cannot take", model.label(at));
    }
    pairs.sort_by(|a, b| a.0.total_cmp(&b.0));
    if let Some(pair) = pairs.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        refuse!(
            "two categories of `{}` are {} as `f32`, so the handler cannot pass their values",
            model.label(at),
            pair[0].0
        );
    }
    Ok(Some(pairs))
}

fn narrowed(mut node: Node, cuts: &[Cuts]) -> Node {
    if let Node::Split { feature, test, .. } = &mut node
        && let Test::Above(threshold) = *test
    {
        *test = Test::AtLeast(cuts[*feature].bound(threshold));
    }
    node
}

/// Sends the marker where NaN goes.
fn with_marker(node: Node, marker: f32, more: &mut Appended) -> Node {
    let Node::Split { feature, ref test, .. } = node else { return node };
    let of_nan = node.child(f32::NAN);
    if node.child(marker) == of_nan {
        return node;
    }
    let (starts, rest) = match *test {
        Test::AtLeast(bound) => (vec![marker, marker.next_up(), bound], None),
        _ => (vec![marker, marker.next_up()], Some(more.push(node.clone()))),
    };
    let child = |value: f32| if value == marker { of_nan } else { rest.unwrap_or_else(|| node.child(value)) };
    by_ranges(feature, starts, child, of_nan, more)
}

/// The code of a null is -1 in pandas, and the libraries make that NaN when they read a DataFrame.
fn with_null_code(node: Node, of: &Feature, more: &mut Appended) -> Node {
    let Node::Split { feature, .. } = node else { return node };
    let of_nan = node.child(f32::NAN);
    if (of.categories.is_empty() && of.garbled.is_none()) || node.child(-1.0) == of_nan {
        return node;
    }
    let rest = more.push(node);
    by_ranges(feature, vec![0.0], |value| if value < 0.0 { of_nan } else { rest }, of_nan, more)
}

/// A value that the recoding lacks goes where NaN goes.
fn recoded(node: &Node, feature: usize, recoding: &Recoding, more: &mut Appended) -> Node {
    let of_nan = node.child(f32::NAN);
    let apart: Vec<_> = recoding.iter().filter(|(_, theirs)| node.child(*theirs) != of_nan).collect();
    let other = apart.first().map_or(of_nan, |(_, theirs)| node.child(*theirs));
    let values: Vec<f32> = apart.iter().map(|(ours, _)| *ours).collect();
    if values.iter().all(|value| (0.0..=SET_VALUE_MAX).contains(value) && value.fract() == 0.0) {
        let test = Test::Among(set_of(&values.iter().map(|value| *value as usize).collect::<Vec<_>>()));
        return Node::Split { feature, test, nan_passes: false, no: of_nan, yes: other };
    }
    one_of(feature, values, [of_nan, other], of_nan, more)
}

/// The nodes that follow those of a tree.
pub(super) struct Appended {
    pub first: usize,
    pub nodes: Vec<Node>,
}

impl Appended {
    fn push(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.first + self.nodes.len() - 1
    }
}

/// Goes to `yes` if the feature equals one of the values. NaN goes to `of_nan`, which is one of the two.
pub(super) fn one_of(
    feature: usize,
    mut values: Vec<f32>,
    [no, yes]: [usize; 2],
    of_nan: usize,
    more: &mut Appended,
) -> Node {
    values.retain(|value| !value.is_nan());
    values.sort_by(f32::total_cmp);
    let starts = values.iter().flat_map(|value| [*value, value.next_up()]).collect();
    let child =
        |value: f32| if values.get(values.partition_point(|it| *it < value)) == Some(&value) { yes } else { no };
    by_ranges(feature, starts, child, of_nan, more)
}

/// A binary search for one of two children. `child` changes only at the `starts`.
fn by_ranges(
    feature: usize,
    mut starts: Vec<f32>,
    child: impl Fn(f32) -> usize,
    of_nan: usize,
    more: &mut Appended,
) -> Node {
    starts.push(f32::NEG_INFINITY);
    starts.sort_by(f32::total_cmp);
    let mut ranges: Vec<(f32, usize)> = starts.into_iter().map(|start| (start, child(start))).collect();
    ranges.dedup_by_key(|range| range.1);
    match ranges[..] {
        [(start, yes)] => Node::Split { feature, test: Test::AtLeast(start), nan_passes: false, no: of_nan, yes },
        _ => search(feature, &ranges, of_nan, more),
    }
}

fn search(feature: usize, ranges: &[(f32, usize)], of_nan: usize, more: &mut Appended) -> Node {
    let (lower, upper) = ranges.split_at(ranges.len() / 2);
    let [no, yes] = [lower, upper].map(|half| match half {
        [(_, child)] => *child,
        _ => {
            let node = search(feature, half, of_nan, more);
            more.push(node)
        }
    });
    let nan_passes = upper.iter().any(|range| range.1 == of_nan);
    Node::Split { feature, test: Test::AtLeast(upper[0].0), nan_passes, no, yes }
}
