//! XGBoost's `save_model`, after it has been parsed as JSON or UBJSON.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::forest::{self, Node, Test, Tree};
use super::json::{flag, float, index, items, list, member, text};
use super::trained::{Doubt, Feature, Link, Sum, Trained};
use super::{Activation, ModelOptions, Rounds, known};
use crate::error::{Result, refuse};

/// The thresholds with which `hist` and `exact` split a feature that is 1 wherever it is not missing.
const ONE_HOT_THRESHOLDS: [f32; 2] = [2.00001, -9.536_743e-7];

/// Bounds what a damaged file can make us allocate.
const OUTPUTS_MAX: usize = 1 << 12;

/// The major, minor and patch number of the release that wrote a file. The same members have meant different things over time.
type Release = [usize; 3];

pub(super) fn read(document: &Value, options: &ModelOptions) -> Result<Trained> {
    let learner = &document["learner"];
    let (parameters, booster) = (&learner["learner_model_param"], &learner["gradient_booster"]);
    let model = match booster["name"].as_str() {
        None if document["tree_info"].is_array() => {
            refuse!("it is from LightGBM's `dump_model`; write the model with `save_model`")
        }
        None => refuse!("it is JSON, but not a model from XGBoost's `save_model`"),
        Some("gbtree") => &booster["model"],
        Some("dart") => &booster["gbtree"]["model"],
        Some(other) => refuse!("XGBoost's booster `{other}` is not supported, only `gbtree` and `dart`"),
    };
    let numbers = items(&document["version"], index).unwrap_or_default();
    let release: Release = numbers.first_chunk().copied().unwrap_or([0; 3]);
    let features = features(learner, model, release)?;
    let objective = member(&learner["objective"], "name", Value::as_str)?;
    let link = Link::from(output_of(objective)?);
    known::check_document(known::XGBOOST, document)?;
    let mut sums = bases(parameters, objective, link, release)?;
    check_outputs(objective, sums.len(), release)?;

    let trees = member(model, "trees", Value::as_array)?;
    let groups = list(model, "tree_info", index)
        .or_else(|error| if sums.len() == 1 { Ok(vec![0; trees.len()]) } else { Err(error) })?;
    let weights = match [booster, model].into_iter().find(|it| !it["weight_drop"].is_null()) {
        Some(dart) => list(dart, "weight_drop", float)?,
        None => vec![1.0; trees.len()],
    };
    if groups.len() != trees.len() || weights.len() != trees.len() {
        refuse!(
            "it has {} trees, but lists {} outputs and {} weights for them",
            trees.len(),
            groups.len(),
            weights.len()
        );
    }
    let wrapper = &learner["attributes"]["scikit_learn"];
    let best = best_trees(learner, model, sums.len()).filter(|best| *best < trees.len());
    if options.rounds == Some(Rounds::Best) && learner["attributes"]["best_iteration"].is_null() {
        refuse!("it has no best round, because it was not stopped early");
    }
    let ends_at_best = options.rounds.map_or(!wrapper.is_null(), |rounds| rounds == Rounds::Best);
    let (mut set_words, mut nodes) = (0, 0);
    for (at, tree) in trees.iter().enumerate().take(best.filter(|_| ends_at_best).unwrap_or(usize::MAX)) {
        let added = add_tree(tree, (groups[at], weights[at]), features.len(), &mut sums, [&mut set_words, &mut nodes]);
        added.map_err(|error| error.at(format_args!("tree {at}")))?;
    }

    let parameters = wrapper.as_str().and_then(|it| ringfleet_records::json::parse_exact::<Value>(it).ok());
    let is_classifier = parameters.as_ref().is_some_and(|it| it["_estimator_type"] == "classifier");
    // Since release 3.5, a classifier's `predict_proba` turns a raw logit into a probability.
    let adds_sigmoid = is_classifier && objective == "binary:logitraw" && release >= [3, 5, 0];
    let link = if adds_sigmoid { Link::Each(Activation::Sigmoid) } else { link };
    let mut trained = Trained::of_trees(&format!("XGBoost {objective}"), features, sums, link)?;
    // XGBoost's wrappers store `missing` only up to release 1. Ringfleet's Python package adds it for later releases.
    trained.missing = parameters.and_then(|it| float(&it["missing"]));
    if best.is_some() {
        trained.description +=
            if ends_at_best { ", up to the best round" } else { ", including rounds after the best" };
    }
    if best.is_some() && !ends_at_best && options.rounds.is_none() {
        let text = "it was stopped early, and scores with all rounds as Python's `Booster` does, while R ends at the best; \
                    set the option `rounds` to best or all";
        trained.doubts.push((Doubt::Rounds, text.to_owned()));
    }
    trained.doubts.extend(known::doubt_of_release("XGBoost", &release, known::XGBOOST_NEWEST));
    if options.missing.is_none() {
        trained.doubts.extend(doubt_of_missing(&trained));
    }
    if model["cats"].is_null() && !trained.names().is_empty() {
        mark_unknown_categories(&mut trained, options);
    }
    Ok(trained)
}

fn features(learner: &Value, model: &Value, release: Release) -> Result<Vec<Feature>> {
    let count = member(&learner["learner_model_param"], "num_feature", index)?;
    super::check_width(count)?;
    let mut features = vec![Feature::default(); count];
    let names = items(&learner["feature_names"], text).unwrap_or_default();
    if ![0, count].contains(&names.len()) {
        refuse!("it has {count} features, but {} names", names.len());
    }
    features.iter_mut().zip(names).for_each(|(feature, name)| feature.name = name);
    // Since release 3.1, the categories of a DataFrame.
    for (feature, stored) in features.iter_mut().zip(model["cats"]["enc"].as_array().into_iter().flatten()) {
        if stored["offsets"].is_null() {
            feature.categories = numeric_categories(stored)?;
            continue;
        }
        // Since release 3.5, the bytes of the names are in `utf8_bytes`.
        let bytes_member = if stored["utf8_bytes"].is_null() { "values" } else { "utf8_bytes" };
        let (offsets, bytes) =
            (list(stored, "offsets", index)?, list(stored, bytes_member, |it| Some(it.as_i64()? as u8))?);
        let name = |ends: &[usize]| String::from_utf8(bytes.get(ends[0]..ends[1])?.to_vec()).ok();
        let names: Option<Vec<String>> = offsets.windows(2).map(name).collect();
        match names {
            // Before release 3.4, the offsets of pandas' names count characters, and the last names are cut off.
            Some(names) if bytes.is_ascii() || release >= [3, 4, 0] => feature.categories = names,
            None if bytes.is_ascii() => refuse!("its categories are cut short"),
            _ => feature.garbled = Some((offsets.len().saturating_sub(1), bytes)),
        }
    }
    for feature in &mut features {
        feature.ignores_marker = release >= [3, 5, 0] && !feature.categories.is_empty();
    }
    Ok(features)
}

/// UBJSON stores an unsigned category of 16 or 32 bits as the signed number with the same bits.
fn numeric_categories(stored: &Value) -> Result<Vec<String>> {
    match member(stored, "type", index)? {
        12 => list(stored, "values", |it| Some((it.as_i64()? as u16).to_string())),
        14 => list(stored, "values", |it| Some((it.as_i64()? as u32).to_string())),
        7..=16 => list(stored, "values", text),
        other => refuse!("its categories have the unknown type {other}"),
    }
}

/// Refuses outputs that depend on each other, which an encoded model can express only as a softmax.
fn check_outputs(objective: &str, outputs: usize, release: Release) -> Result<()> {
    match objective {
        "reg:quantileerror" if outputs > 1 && release >= [3, 4, 0] => {
            refuse!(
                "since release 3.4, XGBoost sorts several quantiles, which is not supported; train a model for each"
            )
        }
        "reg:expectileerror" if outputs > 1 => {
            refuse!(
                "XGBoost derives several expectiles from each other, which is not supported; train a model for each"
            )
        }
        _ => Ok(()),
    }
}

/// An empty sum for each output.
fn bases(parameters: &Value, objective: &str, link: Link, release: Release) -> Result<Vec<Sum>> {
    let outputs = index(&parameters["num_class"]).max(index(&parameters["num_target"])).unwrap_or(1).max(1);
    // Since release 3.1 it is a list with a value for each output.
    let parse = |text: &str| text.trim_matches(['[', ']']).split(',').map(|it| it.trim().parse().ok()).collect();
    let scores: Vec<f32> = member(parameters, "base_score", |it| parse(it.as_str()?))?;
    if outputs > OUTPUTS_MAX || ![1, outputs].contains(&scores.len()) {
        refuse!("it has {} base scores for {outputs} outputs", scores.len());
    }
    let logit = |score: f32| -(1.0 / score - 1.0).ln();
    let has_floor = release >= [3, 5, 0] && matches!(objective, "count:poisson" | "reg:tweedie" | "survival:cox");
    let base = |score: &f32| match link {
        Link::Each(Activation::Sigmoid) if release >= [3, 2, 0] => logit(score.clamp(1e-6, 1.0 - 1e-6)),
        Link::Each(Activation::Sigmoid) => logit(*score),
        _ if objective == "binary:logitraw" && ([1, 0, 0]..[1, 3, 1]).contains(&release) => logit(*score),
        Link::Each(Activation::Exp) if has_floor => score.max(1e-6).ln(),
        Link::Each(Activation::Exp) => score.ln(),
        _ => *score,
    };
    Ok(scores.iter().cycle().take(outputs).map(|score| Sum { base: base(score), trees: Vec::new() }).collect())
}

/// If nothing was missing in training, all numeric splits send NaN the same way, and all others left. A sparse matrix has no names of features.
fn doubt_of_missing(model: &Trained) -> Option<(Doubt, String)> {
    let (mut sides, mut one_hot) = (BTreeSet::new(), BTreeSet::new());
    for node in model.nodes() {
        if let Node::Split { feature, test: Test::AtLeast(bound), nan_passes, .. } = node {
            sides.insert(*nan_passes);
            one_hot.extend(ONE_HOT_THRESHOLDS.contains(bound).then_some(*feature));
        } else if let Node::Split { nan_passes: true, .. } = node {
            sides.extend([false, true]);
        }
    }
    let sparse =
        "if it was trained on a sparse matrix, whose zeros XGBoost takes for missing, set the option `missing` to 0";
    match model.missing {
        Some(0.0) => None,
        _ if !one_hot.is_empty() => {
            Some((Doubt::Sparse, format!("it only asks whether {} is missing; {sparse}", model.labels(one_hot))))
        }
        _ if sides.len() < 2 => None,
        Some(_) if model.names().is_empty() => {
            Some((Doubt::Sparse, format!("it has learnt from missing values; {sparse}")))
        }
        Some(_) => None,
        None => {
            let text = "it has learnt from missing values, and the file does not say what marked them; \
                        set the option `missing` to nan, to the marker, or to 0 for a sparse matrix";
            Some((Doubt::Other, text.to_owned()))
        }
    }
}

/// Before release 3.1, a model of a DataFrame has only codes.
fn mark_unknown_categories(model: &mut Trained, options: &ModelOptions) {
    let tested = model.nodes().filter_map(|node| match node {
        Node::Split { feature, test: Test::Among(_), .. } => Some(*feature),
        _ => None,
    });
    let tested: BTreeSet<usize> = tested.collect();
    if tested.len() > options.categories.len() && !options.is_encoded {
        let text = format!(
            "the file does not tell the categories of {}, so the handler must pass their codes in training, and NaN for a null; \
             the option `categories` gives them",
            model.labels(tested)
        );
        model.doubts.push((Doubt::Other, text));
    }
}

fn output_of(objective: &str) -> Result<Activation> {
    Ok(match objective {
        "reg:squarederror"
        | "reg:linear"
        | "reg:squaredlogerror"
        | "reg:pseudohubererror"
        | "reg:absoluteerror"
        | "reg:quantileerror"
        | "reg:expectileerror"
        | "binary:logitraw"
        | "rank:pairwise"
        | "rank:ndcg"
        | "rank:map" => Activation::Identity,
        "binary:logistic" | "reg:logistic" => Activation::Sigmoid,
        "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => Activation::Exp,
        "multi:softprob" | "multi:softmax" => Activation::Softmax,
        _ => refuse!("XGBoost's objective `{objective}` is not supported"),
    })
}

/// The number of trees up to the best round, after early stopping.
fn best_trees(learner: &Value, model: &Value, outputs: usize) -> Option<usize> {
    let rounds = index(&learner["attributes"]["best_iteration"])?.saturating_add(1);
    let parallel = index(&model["gbtree_model_param"]["num_parallel_tree"]).unwrap_or(1).max(1);
    match model["iteration_indptr"].as_array() {
        Some(starts) => index(starts.get(rounds)?),
        None => Some(rounds.saturating_mul(parallel).saturating_mul(outputs)),
    }
}

/// A tree belongs to one output, or has a vector in each leaf and is copied for each.
fn add_tree(
    tree: &Value,
    (output, weight): (usize, f32),
    features: usize,
    sums: &mut [Sum],
    [set_words, nodes]: [&mut usize; 2],
) -> Result<()> {
    let (left, right) = (list(tree, "left_children", Value::as_i64)?, list(tree, "right_children", Value::as_i64)?);
    let (tested, conditions) = (list(tree, "split_indices", index)?, list(tree, "split_conditions", float)?);
    let default_left = list(tree, "default_left", flag)?;
    let kinds = if tree["split_type"].is_null() { vec![0; left.len()] } else { list(tree, "split_type", index)? };
    if let Some(at) = kinds.iter().position(|kind| *kind > 1) {
        refuse!("node {at} has the unknown split type {}", kinds[at]);
    }
    let is_categorical: Vec<bool> = kinds.iter().map(|kind| *kind == 1).collect();
    let lengths = [right.len(), tested.len(), conditions.len(), default_left.len(), is_categorical.len()];
    if lengths != [left.len(); 5] {
        refuse!("its lists differ in length");
    }
    let sets = if is_categorical.contains(&true) { read_sets(tree, set_words)? } else { BTreeMap::new() };
    let size = index(&tree["tree_param"]["size_leaf_vector"]).unwrap_or(1).max(1);
    let Some(sums) = sums.get_mut(output..).and_then(|sums| sums.get_mut(..size)) else {
        refuse!("it has values for an output that the model lacks")
    };
    // Since release 3.2 the vectors have a list of their own, and a leaf's right child is its position there.
    let is_listed = !tree["leaf_weights"].is_null();
    let vectors = if size == 1 {
        Vec::new()
    } else {
        list(tree, if is_listed { "leaf_weights" } else { "base_weights" }, float)?
    };
    for (output, sum) in sums.iter_mut().enumerate() {
        forest::count_nodes(nodes, left.len() + sets.values().map(Vec::len).sum::<usize>())?;
        let leaf = |at: usize| match size {
            1 => Some(conditions[at]),
            _ => vectors
                .chunks_exact(size)
                .nth(if is_listed { right[at].try_into().ok()? } else { at })
                .map(|it| it[output]),
        };
        let node = |at: usize| {
            let (Ok(no), Ok(yes)) = (usize::try_from(left[at]), usize::try_from(right[at])) else {
                return Node::Leaf(leaf(at).unwrap_or(f32::NAN) * weight);
            };
            let test = if is_categorical[at] {
                Test::Among(sets.get(&at).cloned().unwrap_or_default())
            } else {
                Test::AtLeast(conditions[at])
            };
            Node::Split { feature: tested[at], test, nan_passes: !default_left[at], no, yes }
        };
        sum.trees.push(Tree::new((0..left.len()).map(node).collect(), features)?);
    }
    Ok(())
}

/// The categories that go right, by node.
fn read_sets(tree: &Value, set_words: &mut usize) -> Result<BTreeMap<usize, Vec<u32>>> {
    let (nodes, all) = (list(tree, "categories_nodes", index)?, list(tree, "categories", index)?);
    let (starts, sizes) = (list(tree, "categories_segments", index)?, list(tree, "categories_sizes", index)?);
    let mut sets = BTreeMap::new();
    for (at, node) in nodes.into_iter().enumerate() {
        let segment = || all.get(*starts.get(at)?..)?.get(..*sizes.get(at)?);
        let Some(categories) = segment() else { refuse!("the categories of node {node} are missing") };
        sets.insert(node, forest::checked_set(categories, set_words)?);
    }
    Ok(sets)
}
