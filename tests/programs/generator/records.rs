//! Writes random handlers over strings, vectors and padded structs, by expanding a small grammar.

use std::fmt::Write as _;

use super::{HANDLERS, Random};

const SHARED: &str = r#"use ringfleet_actor::prelude::*;
#[message] #[derive(Default)] pub struct Item { pub on: bool, pub size: u128, pub tag: BoundedString<3>, pub w: f32 }
#[message] #[derive(Default)] pub struct Out { pub on: bool, pub items: BoundedVec<Item, 3>, pub name: BoundedString<9> }
pub const OUT: Topic<Out> = Topic::new("random.out");
pub const WORD: &str = "OR";
"#;
const STATE: &str = "on: bool, out: Out, n: u8, lists: [BoundedVec<Item, 3>; 2], names: BoundedVec<BoundedString<9>, 3>, \
                     name: BoundedString<9>, to: ReplyTo, bits: BoundedVec<bool, 5>";
const MESSAGE: &str = "i: u8, item: Item, j: u8, items: BoundedVec<Item, 3>, name: BoundedString<9>, on: bool";

/// The productions of a symbol. `$X` stands for the symbol X. The first two of each need no further depth.
fn productions(symbol: char) -> &'static [&'static str] {
    match symbol {
        // Statements
        'S' => &[
            "self.on ^= $B;",
            "self.n = self.n.wrapping_mul(3).wrapping_add($U as u8);",
            "self.on = $L.try_push($I);",
            "if $L.len() < 3 + self.on as usize {\n$L.push($I);\n}",
            "if $B {\n$L.insert($U,\n$I);\n}",
            "if $B && !$L.is_empty() {\nlet item = $L.remove($U);\nctx.reply(&item);\n}",
            "if $B && $L.len() > 1 {\n$L.swap_remove($U);\n}",
            "if let Some(item) = $L.pop() {\nctx.reply_to(self.to, &item);\n}",
            "$L.truncate($U);",
            "$L = $V;",
            "self.out.items.retain(|item| item.on != m.on || item.tag < m.item.tag);",
            "for (at, item) in $L.iter_mut().enumerate() {\nitem.w /= at as f32;\nitem.on ^= m.on;\n}",
            "for item in $V {\nself.bits.try_push(item.on);\n$S\n}",
            "if $B {\n$S\n} else {\n$S\n}",
            "if $B {\nlet item = &mut $L[$U];\nitem.tag = \"é\".into();\nitem.size ^= 1 << 100;\n}",
            "self.name = $T;",
            "if $B {\nself.name.push_str(&m.item.tag);\n} else {\nself.name.clear();\n}",
            "self.names.try_push($T);",
            "self.out = Out {\nitems: $V,\nname: $T,\n..self.out\n};",
            "self.to = ctx.defer_reply();",
            "ctx.publish(OUT, &self.out);",
            "ctx.broadcast(Self::all(), m);",
            "ctx.reply(&Out { on: $B, items: $V, ..Default::default() });",
        ],
        // Lists that can be changed, and lists as values
        'L' => &["self.out.items", "self.lists[0]", "self.lists[m.j as usize % 2]"],
        'V' => &["m.items", "self.out.items", "$L", "(if $B { m.items } else { BoundedVec::new() })"],
        'I' => &[
            "m.item",
            "Item::default()",
            "(Item { on: $B, ..m.item })",
            "$V.get($U).unwrap_or(m.item)",
            "$V.last().unwrap_or($I)",
            "(Item { w: m.item.w / m.item.w, tag: \"ab\".into(), ..$I })",
        ],
        'T' => &["m.name", "self.name", "self.out.name", "self.names.first().unwrap_or(\"a€\".into())"],
        'U' => &[
            "(m.i as usize % 3)",
            "0_usize",
            "$V.len()",
            "($T.len() % 3)",
            "m.items.iter().position(|item| item.on == m.on).unwrap_or(1)",
        ],
        _ => &[
            "m.on",
            "self.on",
            "($V == $V)",
            "($I != $I)",
            "$V.contains(&$I)",
            "$V.is_full()",
            "($T <= $T)",
            "($T.as_str() > m.item.tag.as_str())",
            "$T.contains(WORD)",
            "$T.starts_with(\"a\")",
            "$T.ends_with(&m.item.tag)",
            "self.names.contains(&$T)",
            "self.bits.iter().all(|bit| *bit)",
            "matches!(m.item.tag.as_str(), WORD | \"\" | \"é\")",
            "($B || $B)",
        ],
    }
}

fn expand(random: &mut Random, symbol: char, depth: usize, out: &mut String) {
    let all = productions(symbol);
    let mut text = random.pick(if depth < 3 { all } else { &all[..2] }).chars();
    while let Some(next) = text.next() {
        match next {
            '$' => expand(random, text.next().expect("a symbol follows"), depth + 1, out),
            other => out.push(other),
        }
    }
}

/// The text of `count` actor types.
pub fn programs(seed: u64, count: usize) -> String {
    let (mut random, mut out) = (Random(seed), SHARED.to_owned());
    for at in 0..HANDLERS {
        let _ = writeln!(out, "#[message] pub struct M{at} {{ {MESSAGE} }}");
    }
    for at in 0..count {
        let _ = writeln!(
            out,
            "#[actor(name = \"random.r{at}\", max_sends = 3, init = zero)] pub struct R{at} {{ {STATE} }}"
        );
        let _ = writeln!(out, "#[handlers] impl R{at} {{");
        for at in 0..HANDLERS {
            let _ = writeln!(out, "fn on_m{at}(&mut self, m: &M{at}, ctx: &mut Ctx) {{");
            for _ in 0..5 {
                expand(&mut random, 'S', 0, &mut out);
                out.push('\n');
            }
            out.push_str("}\n");
        }
        out.push_str("}\n");
    }
    let types: Vec<String> = (0..count).map(|at| format!("R{at}")).collect();
    let _ = writeln!(
        out,
        "pub fn types() -> Vec<&'static ringfleet_actor::TypeDescriptor> {{ types![{}] }}",
        types.join(", ")
    );
    out
}
