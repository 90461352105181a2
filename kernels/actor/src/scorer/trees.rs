//! Walks 32 trees at once, one in each byte of a vector. It has no gathers, which many processors run slower than scalar loads.
//!
//! Features and thresholds become integer keys in the same order, and a key is compared byte by byte. On each of the first five levels,
//! the turns taken so far select every tree's node from all nodes of that level, and a shuffle fetches the bytes of its feature.
//! The sixth level is scalar, because its split shares a cache line with the leaves. Deeper trees go on through the model's links.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi8, _mm256_adds_epu8, _mm256_blendv_epi8, _mm256_broadcastsi128_si256, _mm256_cmpeq_epi8,
    _mm256_cmpgt_epi8, _mm256_or_si256, _mm256_set1_epi8, _mm256_setzero_si256, _mm256_shuffle_epi8, _mm256_sub_epi8,
    _mm256_xor_si256,
};
use std::array::from_fn;

use bytemuck::{Zeroable, cast, cast_mut};
use ringfleet_abi::model::{CHILD_MASK, FEATURES_MAX, Forest, GROUP, HAS_CATEGORIES, NEGATE, feature_of, roots};

/// The trees of a block.
const LANES: usize = 32;
const GROUPS: usize = LANES / GROUP;
/// The levels that are walked in vectors.
const LEVELS: usize = 5;
/// The nodes of a tree on the level after those.
const WIDTH: usize = 1 << LEVELS;
/// The steps of a walk through a block.
const STEPS: u32 = LEVELS as u32 + 1;
/// A group with fewer steps is faster through its links. With the limit on a model's steps, this bounds the blocks to 1,024 of 21 KiB.
const STEPS_MIN: u32 = 4;
/// A byte numbers the columns. A forest with more in its blocks is walked through its links.
const COLUMNS_MAX: usize = 256;
/// The columns that one shuffle chooses from.
const PAGE: usize = 16;
const SIGN: u32 = 1 << 31;

/// The upper levels of a forest.
pub(super) struct Trees {
    /// A column is a feature or its negation. Each is spelled as a link.
    columns: Vec<[u32; PAGE]>,
    /// The groups that [`is_in_block`] accepts, in order.
    blocks: Vec<Block>,
}

#[derive(Clone, Copy, Zeroable)]
#[repr(C, align(64))]
struct Block {
    /// By group and tree.
    last: [[[Split; WIDTH]; GROUP]; GROUPS],
    /// The children of node `n` are `2 * n` and `2 * n + 1`, and the roots are node 1.
    nodes: [Nodes; WIDTH],
}

/// The same node of all trees of a block.
#[derive(Clone, Copy, Zeroable)]
struct Nodes {
    columns: __m256i,
    /// The [`bytes`] of the limits.
    limits: [__m256i; 4],
}

/// A key above the limit goes to the second exit.
#[derive(Clone, Copy, Zeroable)]
struct Split {
    limit: u32,
    column: u8,
    /// The bits of leaves' values, or nodes if the group has more than [`STEPS`].
    exits: [u32; 2],
}

/// One feature vector, by column.
#[derive(Zeroable)]
struct Keys {
    whole: [u32; COLUMNS_MAX],
    pages: [Page; COLUMNS_MAX / PAGE],
}

/// Each of the [`bytes`] of some columns' keys.
type Page = [[u8; PAGE]; 4];

fn is_in_block(steps: u32) -> bool {
    (STEPS_MIN..HAS_CATEGORIES).contains(&steps)
}

/// An integer that is ordered like the float. Both zeroes have the same, and that of a NaN is below all others.
#[inline(always)]
fn key(bits: u32) -> u32 {
    let value = f32::from_bits(bits) + 0.0;
    let flipped = value.to_bits() ^ (((value.to_bits() as i32) >> 31) as u32 | SIGN);
    if value.is_nan() { 0 } else { flipped }
}

/// The bytes of a key from the lowest, each offset for a signed comparison.
#[inline(always)]
fn bytes(key: u32) -> [u8; 4] {
    (key ^ 0x8080_8080).to_le_bytes()
}

/// The columns that have been met.
struct Columns {
    links: Vec<u32>,
    /// By feature, and whether it is negated.
    numbers: Vec<[Option<u8>; 2]>,
}

impl Columns {
    /// The step from a node. `None` if it needs one column too many.
    fn split(&mut self, [threshold, link]: [u32; 2]) -> Option<Split> {
        let child = link & CHILD_MASK;
        if f32::from_bits(threshold).is_nan() {
            return Some(Split::to(child));
        }
        let number = &mut self.numbers[feature_of(link)][usize::from(link & NEGATE != 0)];
        if number.is_none() {
            *number = Some(self.links.len().try_into().ok()?);
            self.links.push(link);
        }
        Some(Split { limit: key(threshold) - 1, column: (*number)?, exits: [child, child + 1] })
    }
}

impl Split {
    /// The step to this node, whatever the features are.
    fn to(node: u32) -> Self {
        Self { limit: u32::MAX, column: 0, exits: [node; 2] }
    }

    #[inline(always)]
    fn exit(&self, keys: &Keys) -> u32 {
        self.exits[usize::from(keys.whole[usize::from(self.column)] > self.limit)]
    }
}

impl Block {
    /// Writes a tree into a lane as a full one. A path that has ended stays at its node.
    fn put(&mut self, lane: usize, forest: &Forest<'_>, root: usize, steps: u32, columns: &mut Columns) -> Option<()> {
        let mut at = [root as u32; 2 * WIDTH];
        for node in 1..2 * WIDTH {
            let has_ended = node.ilog2() >= steps;
            let mut split =
                if has_ended { Split::to(at[node]) } else { columns.split(forest.nodes[at[node] as usize])? };
            if let Some(Nodes { columns, limits }) = self.nodes.get_mut(node) {
                cast_mut::<_, [u8; LANES]>(columns)[lane] = split.column;
                for (limits, byte) in limits.iter_mut().zip(bytes(split.limit)) {
                    cast_mut::<_, [u8; LANES]>(limits)[lane] = byte;
                }
                [at[2 * node], at[2 * node + 1]] = split.exits;
            } else {
                if steps <= STEPS {
                    split.exits = split.exits.map(|leaf| forest.values[leaf as usize]);
                }
                self.last[lane / GROUP][lane % GROUP][node - WIDTH] = split;
            }
        }
        Some(())
    }

    /// For each tree, the position of its split in `last`.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn walk<'a>(&self, pages: impl IntoIterator<Item = &'a Page> + Copy) -> [[u8; GROUP]; GROUPS] {
        // Each turn has all bits set in the lanes that go to the second child.
        let nodes = &self.nodes;
        let a = nodes[1].turn(pages);
        let b = Nodes::select2(nodes, 2, a).turn(pages);
        let c = Nodes::select4(nodes, 4, [a, b]).turn(pages);
        let d = Nodes::select8(nodes, 8, [a, b, c]).turn(pages);
        let e = Nodes::select8(nodes, 16, [b, c, d]).or(Nodes::select8(nodes, 24, [b, c, d]), a).turn(pages);
        let mut position = _mm256_setzero_si256();
        for turn in [a, b, c, d, e] {
            position = _mm256_sub_epi8(_mm256_add_epi8(position, position), turn);
        }
        cast(position)
    }
}

impl Nodes {
    /// `other` in the lanes that have taken this turn.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn or(self, other: Self, turn: __m256i) -> Self {
        let limit = |at: usize| _mm256_blendv_epi8(self.limits[at], other.limits[at], turn);
        let columns = _mm256_blendv_epi8(self.columns, other.columns, turn);
        Self { columns, limits: [limit(0), limit(1), limit(2), limit(3)] }
    }

    /// Each lane's choice of two nodes, which begin at `first`.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn select2(nodes: &[Self; WIDTH], first: usize, turn: __m256i) -> Self {
        nodes[first].or(nodes[first + 1], turn)
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn select4(nodes: &[Self; WIDTH], first: usize, [turn, next]: [__m256i; 2]) -> Self {
        Self::select2(nodes, first, next).or(Self::select2(nodes, first + 2, next), turn)
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn select8(nodes: &[Self; WIDTH], first: usize, [turn, rest @ ..]: [__m256i; 3]) -> Self {
        Self::select4(nodes, first, rest).or(Self::select4(nodes, first + 4, rest), turn)
    }

    /// The lanes whose key is above their limit.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn turn<'a>(self, pages: impl IntoIterator<Item = &'a Page>) -> __m256i {
        let mut keys = [_mm256_setzero_si256(); 4];
        for (number, page) in pages.into_iter().enumerate() {
            // A column of another page gets its highest bit set, for which the shuffle gives zero.
            let in_page = _mm256_xor_si256(self.columns, _mm256_set1_epi8((number * PAGE) as i8));
            let index = _mm256_adds_epu8(in_page, _mm256_set1_epi8(0x70));
            for (key, bytes) in keys.iter_mut().zip(page) {
                *key = _mm256_or_si256(*key, _mm256_shuffle_epi8(_mm256_broadcastsi128_si256(cast(*bytes)), index));
            }
        }
        let mut is_above = _mm256_cmpgt_epi8(keys[0], self.limits[0]);
        for (&key, &limit) in keys[1..].iter().zip(&self.limits[1..]) {
            is_above = _mm256_blendv_epi8(_mm256_cmpgt_epi8(key, limit), is_above, _mm256_cmpeq_epi8(key, limit));
        }
        is_above
    }
}

impl Trees {
    /// `None` if the checked forest gains nothing from blocks, or does not fit them.
    pub(super) fn new(forest: &Forest<'_>) -> Option<Self> {
        let groups = Vec::from_iter((0..forest.groups.len()).filter(|group| is_in_block(forest.groups[*group])));
        let mut blocks = vec![Block::zeroed(); groups.len().div_ceil(GROUPS)];
        let mut columns = Columns { links: Vec::new(), numbers: vec![[None; 2]; FEATURES_MAX] };
        for (block, groups) in blocks.iter_mut().zip(groups.chunks(GROUPS)) {
            for (lane, root) in groups.iter().flat_map(|group| roots(*group)).enumerate() {
                block.put(lane, forest, root, forest.groups[root / GROUP], &mut columns)?;
            }
        }
        let mut links = columns.links;
        links.resize(links.len().next_multiple_of(PAGE), *links.first()?);
        Some(Self { columns: links.as_chunks().0.to_vec(), blocks })
    }

    /// What [`Forest::sum`] gives, for the forest that this was made of.
    #[target_feature(enable = "avx2")]
    pub(super) fn sum(&self, forest: &Forest<'_>, base: f32, features: &[f32]) -> f32 {
        let mut keys = Keys::zeroed();
        for ((links, whole), page) in self.columns.iter().zip(keys.whole.as_chunks_mut::<PAGE>().0).zip(&mut keys.pages)
        {
            for (whole, link) in whole.iter_mut().zip(links) {
                *whole = features[feature_of(*link)].to_bits() ^ (link & NEGATE);
            }
            whole.iter_mut().for_each(|whole| *whole = key(*whole));
            for (at, page) in page.iter_mut().enumerate() {
                page.iter_mut().zip(&*whole).for_each(|(byte, key)| *byte = bytes(*key)[at]);
            }
        }
        // A single page is common, and its walk has no loops.
        let walk = |block: &Block| match &keys.pages[..self.columns.len()] {
            [page] => block.walk([page]),
            pages => block.walk(pages),
        };
        let (mut sum, mut taken, mut positions) = (base, 0, [[0; GROUP]; GROUPS]);
        for (group, &steps) in forest.groups.iter().enumerate() {
            if !is_in_block(steps) {
                sum = forest.add_leaves(sum, roots(group), steps, features);
                continue;
            }
            let (block, within) = (&self.blocks[taken / GROUPS], taken % GROUPS);
            if within == 0 {
                positions = walk(block);
            }
            taken += 1;
            let (last, positions) = (&block.last[within], &positions[within]);
            let exit = |tree: usize| last[tree][usize::from(positions[tree]) % WIDTH].exit(&keys);
            if steps <= STEPS {
                for tree in 0..GROUP {
                    sum += f32::from_bits(exit(tree));
                }
            } else {
                sum = forest.add_leaves(sum, from_fn(|tree| exit(tree) as usize), steps - STEPS, features);
            }
        }
        sum
    }
}
