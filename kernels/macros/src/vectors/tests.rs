use proc_macro2::Span;

use super::*;
use crate::handlers::read;

/// The functions with two copies, if `f` has this body. One that only follows its callers is in parentheses, and counted loops are a `#`.
fn copies(body: &str) -> String {
    let text = format!(
        "impl A {{
            fn f(&mut self, n: usize) {{ {body} }}
            fn fused(a: f32) -> f32 {{ a.mul_add(a, a) }}
            fn half(a: f32) -> f32 {{ Self::same(a) / 2.0 }}
            fn same(a: f32) -> f32 {{ a }}
            fn spin() {{ loop {{}} }}
            fn wait() {{ Self::spin() }}
        }}"
    );
    let item = syn::parse_str(&text).expect("an impl");
    let program = read(&item, &Ident::new("A", Span::call_site()), false).expect("the subset");
    let entry = |(name, copies): (Ident, Copies)| {
        let name = if copies.gains { name.to_string() } else { format!("({name})") };
        name + if copies.loops.is_some() { "#" } else { "" }
    };
    Vec::from_iter(plan(&program.functions).into_iter().filter(|(name, _)| name != "fused").map(entry)).join(" ")
}

#[test]
fn only_functions_that_gain_and_what_their_loops_call_have_two_copies() {
    for (body, expected) in [
        ("self.x = self.x * 2.0;", ""),
        ("self.x = Self::fused(self.x);", ""),
        ("for i in 0..n { self.count += i; }", ""),
        ("for i in 0..n { self.v[i + 1] = 0.0; }", ""),
        ("for i in par(0..n) { self.v[i] = self.w[2 * i]; }", ""),
        ("self.x = Self::half(self.x).floor();", "f"),
        ("for i in par(0..n) { self.v[i] += self.w[i]; }", "f"),
        ("while n > 0 { self.x *= 0.5; }", "f"),
        ("for i in 0..n { self.v[i] = Self::fused(self.x); }", "f"),
        ("for i in par(0..n) { self.v[i] = Self::half(self.x); }", "f (half) (same)"),
    ] {
        assert_eq!(copies(body), expected, "{body}");
    }
}

#[test]
fn loops_are_counted_only_if_nothing_else_can_burn_their_fuel() {
    for (before, range, inside, after, is_counted) in [
        ("", "0..8", "for _ in 1..=Self::N {}", "", true),
        ("Self::half(1.0);", "0..N", "", "Self::wait(); free();", true),
        ("for _ in par(0..n) { Self::wait(); }", "0..8", "", "", true),
        ("", "0..n", "", "", false),
        ("", "0..4_000_000_000", "", "", false),
        ("", "0..8", "while n > 0 {}", "", false),
        ("", "0..8", "free();", "", false),
        ("", "0..8", "if n > 0 { Self::wait(); }", "", false),
        ("Self::wait();", "0..8", "", "", false),
        ("let a = free();", "0..8", "", "", false),
    ] {
        let body = format!("{before} for _ in {range} {{ self.x *= 0.5; {inside} }} {after}");
        assert_eq!(copies(&body).starts_with("f#"), is_counted, "{body}");
    }
}
