//! Decision trees of any library, and their encoding.

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::model::{
    CATEGORICAL, CATEGORIES_MAX, FEATURE_SHIFT, GROUP, HAS_CATEGORIES, NEGATE, NODES_MAX, TREES,
};

use super::Header;
use super::rewrite::Appended;
use crate::error::{Result, refuse};

/// The most words of all sets of categories. One set may need 2 MiB for a single large category.
const SET_WORDS_MAX: usize = 1 << 22;

/// The most nodes that a reader makes. Trees with several outputs are copied for each, so the size of the file does not bound them.
const READ_NODES_MAX: usize = 8 * NODES_MAX;

#[derive(Clone)]
pub(super) enum Node {
    Leaf(f32),
    /// Goes to `yes` if the feature passes the test, and else to `no`. Several splits may share a child.
    Split {
        feature: usize,
        test: Test,
        nan_passes: bool,
        no: usize,
        yes: usize,
    },
}

#[derive(Clone)]
pub(super) enum Test {
    /// Becomes [`Test::AtLeast`] before the tree is encoded.
    Above(f64),
    AtLeast(f32),
    /// A bit for each category.
    Among(Vec<u32>),
}

impl Node {
    /// Numbers above the threshold go right.
    pub(super) fn above(feature: usize, threshold: f64, nan_goes_right: bool, [left, right]: [usize; 2]) -> Self {
        if threshold == f64::INFINITY {
            let test = Test::AtLeast(f32::NEG_INFINITY);
            return Self::Split { feature, test, nan_passes: !nan_goes_right, no: right, yes: left };
        }
        Self::Split { feature, test: Test::Above(threshold), nan_passes: nan_goes_right, no: left, yes: right }
    }

    /// Where a split sends this value of its feature.
    pub(super) fn child(&self, value: f32) -> usize {
        let Self::Split { test, nan_passes, no, yes, .. } = self else { unreachable!("a leaf has no children") };
        let passes = match test {
            _ if value.is_nan() => *nan_passes,
            Test::Above(threshold) => f64::from(value) > *threshold,
            Test::AtLeast(bound) => value >= *bound,
            Test::Among(set) => {
                value >= 0.0 && set.get(value as usize / 32).is_some_and(|word| word >> (value as usize % 32) & 1 != 0)
            }
        };
        if passes { *yes } else { *no }
    }
}

/// A tree whose root is its first node, and whose paths all end in a leaf.
pub(super) struct Tree {
    nodes: Vec<Node>,
    pub depth: u32,
}

impl Tree {
    pub(super) fn new(mut nodes: Vec<Node>, features: usize) -> Result<Self> {
        let (mut is_entered, mut depths) = (vec![false; nodes.len()], vec![None; nodes.len()]);
        let mut stack = vec![(0, false)];
        while let Some((at, is_leaving)) = stack.pop() {
            match nodes.get(at) {
                None => refuse!("node {at} is missing"),
                Some(Node::Leaf(value)) if value.is_finite() => depths[at] = Some(0),
                Some(Node::Leaf(value)) => refuse!("a leaf has the value {value}"),
                Some(Node::Split { feature, .. }) if *feature >= features => {
                    refuse!("node {at} tests feature {feature}, but there are {features}")
                }
                Some(Node::Split { test: Test::AtLeast(bound), .. }) if bound.is_nan() => {
                    refuse!("node {at} has the threshold NaN")
                }
                Some(Node::Split { test: Test::Above(threshold), .. }) if threshold.is_nan() => {
                    refuse!("node {at} has the threshold NaN")
                }
                Some(&Node::Split { no, yes, .. }) if is_leaving => {
                    depths[at] = depths[no].max(depths[yes]).map(|depth: u32| depth + 1);
                }
                Some(_) if depths[at].is_some() => {}
                Some(_) if is_entered[at] => refuse!("node {at} is its own descendant"),
                Some(&Node::Split { no, yes, .. }) => {
                    is_entered[at] = true;
                    stack.extend([(at, true), (no, false), (yes, false)]);
                }
            }
        }
        // Pruning leaves nodes behind, which may hold anything.
        nodes
            .iter_mut()
            .zip(&depths)
            .filter(|(_, depth)| depth.is_none())
            .for_each(|(node, _)| *node = Node::Leaf(0.0));
        Ok(Self { depth: depths[0].unwrap_or(0), nodes })
    }

    pub(super) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Replaces each node. The replacement may have descendants of its own, which it appends.
    pub(super) fn rewritten(
        self,
        features: usize,
        mut replace: impl FnMut(Node, &mut Appended) -> Result<Node>,
    ) -> Result<Self> {
        let (mut nodes, mut more) = (Vec::new(), Appended { first: self.nodes.len(), nodes: Vec::new() });
        for node in self.nodes {
            nodes.push(replace(node, &mut more)?);
            count_nodes(&mut 0, more.nodes.len())?;
        }
        nodes.append(&mut more.nodes);
        Self::new(nodes, features)
    }
}

/// `200 trees of depth up to 6`
pub(super) fn describe<'a>(trees: impl Iterator<Item = &'a Tree>) -> String {
    let (count, depth) = trees.fold((0, 0), |(count, depth), tree| (count + 1, tree.depth.max(depth)));
    format!("{count} tree{} of depth up to {depth}", if count == 1 { "" } else { "s" })
}

/// Trees that grow leaf by leaf differ much in depth, and a group takes the steps of its deepest.
pub(super) fn sort_by_depth(trees: &mut [Tree]) {
    trees.sort_by_key(|tree| std::cmp::Reverse(tree.depth));
}

/// The leaves are added in the order of `trees`.
pub(super) fn encode(header: &Header, trees: &[Tree]) -> Result<Vec<u32>> {
    let mut writer = Writer::default();
    // Leaves of zero fill the last group.
    writer.add_leaves(trees.len().next_multiple_of(GROUP))?;
    let (mut groups, mut steps) = (Vec::new(), 0);
    for (index, group) in trees.chunks(GROUP).enumerate() {
        let depth = group.iter().map(|tree| tree.depth).max().unwrap_or(0);
        let mut flags = 0;
        for (at, tree) in group.iter().enumerate() {
            flags |= writer.add_tree(tree, index * GROUP + at)?;
        }
        groups.push(depth | flags);
        steps += u64::from(depth.max(1)) * GROUP as u64;
    }
    let mut words = header.words(TREES, steps, groups.len())?;
    groups.resize(groups.len().next_multiple_of(2), 0);
    words.extend([writer.nodes.len() as u32, 0]);
    words.extend([&groups[..], writer.nodes.as_flattened(), &writer.values, &writer.sets].concat());
    Ok(words)
}

#[derive(Default)]
struct Writer<'a> {
    nodes: Vec<[u32; 2]>,
    values: Vec<u32>,
    sets: Vec<u32>,
    set_positions: BTreeMap<&'a [u32], u32>,
}

impl<'a> Writer<'a> {
    /// Returns the position of the first.
    fn add_leaves(&mut self, count: usize) -> Result<usize> {
        let first = self.nodes.len();
        if first + count > NODES_MAX {
            refuse!("it has more than {NODES_MAX} nodes; train a smaller model");
        }
        self.nodes.extend((first..first + count).map(|own| [f32::NAN.to_bits(), own as u32]));
        self.values.resize(first + count, 0);
        Ok(first)
    }

    /// Writes it level by level, and returns its group's flags. A shared split is copied, and the copies share their children.
    fn add_tree(&mut self, tree: &'a Tree, root: usize) -> Result<u32> {
        let (mut written, mut flags) = (vec![None; tree.nodes.len()], 0);
        let mut queue = VecDeque::from([(0, root)]);
        while let Some((at, position)) = queue.pop_front() {
            match (&tree.nodes[at], written[at]) {
                (Node::Leaf(value), _) => self.values[position] = value.to_bits(),
                (_, Some(copy)) => self.nodes[position] = copy,
                (&Node::Split { feature, ref test, nan_passes, no, yes }, None) => {
                    let (threshold, link, [first, second]) = match *test {
                        Test::Among(ref set) => {
                            flags = HAS_CATEGORIES;
                            (self.add_set(set)?, CATEGORICAL | if nan_passes { NEGATE } else { 0 }, [no, yes])
                        }
                        Test::Above(_) => unreachable!("the trees have been rewritten"),
                        Test::AtLeast(bound) if !nan_passes => (bound.to_bits(), 0, [no, yes]),
                        Test::AtLeast(f32::NEG_INFINITY) => (0, 0, [yes, yes]),
                        // NaN always takes the first child, and `x < bound` is `-x >= next_up(-bound)`.
                        Test::AtLeast(bound) => ((-bound).next_up().to_bits(), NEGATE, [yes, no]),
                    };
                    let child = self.add_leaves(2)?;
                    self.nodes[position] = [threshold, link | (feature as u32) << FEATURE_SHIFT | child as u32];
                    written[at] = Some(self.nodes[position]);
                    queue.extend([(first, child), (second, child + 1)]);
                }
            }
        }
        Ok(flags)
    }

    fn add_set(&mut self, set: &'a [u32]) -> Result<u32> {
        if let Some(position) = self.set_positions.get(set) {
            return Ok(*position);
        }
        check_set_words(self.sets.len() + set.len())?;
        let position = self.sets.len() as u32;
        self.sets.push(set.len() as u32);
        self.sets.extend(set);
        self.set_positions.insert(set, position);
        Ok(position)
    }
}

pub(super) fn count_nodes(total: &mut usize, more: usize) -> Result<()> {
    *total += more;
    if *total > READ_NODES_MAX {
        refuse!("it has more than {NODES_MAX} nodes; train a smaller model");
    }
    Ok(())
}

/// A bit for each category.
pub(super) fn set_of(categories: &[usize]) -> Vec<u32> {
    let mut set = vec![0; categories.iter().max().unwrap_or(&0) / 32 + 1];
    categories.iter().for_each(|category| set[category / 32] |= 1 << (category % 32));
    set
}

/// The same for categories from a file. `words` counts those of all its sets.
pub(super) fn checked_set(categories: &[usize], words: &mut usize) -> Result<Vec<u32>> {
    let largest = categories.iter().copied().max().unwrap_or(0);
    if largest >= CATEGORIES_MAX as usize {
        refuse!("category {largest} is not below {CATEGORIES_MAX}");
    }
    *words += largest / 32 + 1;
    check_set_words(*words)?;
    Ok(set_of(categories))
}

pub(super) fn check_set_words(words: usize) -> Result<()> {
    if words > SET_WORDS_MAX {
        refuse!("its sets of categories take more than {} MiB; number the categories from 0", SET_WORDS_MAX >> 18);
    }
    Ok(())
}
