//! Which functions get a second native copy, for AVX2 with FMA. A copy costs time to compile, so only those that gain get one.
//!
//! A macro knows no types. It takes a float literal, type or method in a function's text as the sign that it works on floats.

use std::collections::BTreeMap;

use proc_macro2::Ident;
use syn::visit::Visit;
use syn::{Lit, Pat};

use crate::ir::{Block, Expr, ExprKind, Function, Over, Stmt};
use crate::tree::is_constant;

/// Without FMA and SSE4.1, these call the C library.
const LIBRARY_METHODS: [&str; 6] = ["mul_add", "floor", "ceil", "round", "trunc", "fract"];
const FLOAT_METHODS: [&str; 8] =
    ["sqrt", "recip", "copysign", "is_nan", "is_finite", "is_infinite", "to_bits", "to_f32"];

/// The functions of an actor that have two copies.
pub type Plan = BTreeMap<Ident, Copies>;

/// Why a function has two copies.
pub struct Copies {
    /// It is worth choosing a copy for. Otherwise it only follows its callers.
    pub gains: bool,
    /// A loop of a function with two copies reaches it.
    pub is_repeated: bool,
    /// Its serial loops, if they alone burn its fuel until they end and have constant ranges.
    pub loops: Option<Vec<Counted>>,
}

/// A `for` whose bounds are literals or constants.
pub struct Counted {
    pub from: proc_macro2::TokenStream,
    pub to: proc_macro2::TokenStream,
    pub inclusive: bool,
    pub inner: Vec<Counted>,
}

/// What the text of a function, or of a part of it, contains.
#[derive(Default)]
pub struct Facts<'a> {
    has_floats: bool,
    has_library_method: bool,
    /// One that does more than copy.
    pub has_parallel_loop: bool,
    /// Outside indices. Any call counts.
    has_arithmetic_in_loop: bool,
    helpers_in_loops: Vec<&'a Ident>,
    /// The rest leaves out the bodies of parallel loops, which have their own fuel.
    counted: Vec<Counted>,
    has_uncounted_loop: bool,
    has_free_call: bool,
    helpers: Vec<&'a Ident>,
}

impl<'a> Facts<'a> {
    pub fn of(function: &'a Function) -> Self {
        let mut facts = Self::default();
        function.params.iter().map(|param| &param.ty).chain(&function.gives).for_each(|ty| facts.visit_type(ty));
        facts.block(&function.body, false);
        facts
    }

    /// Whether its own text is faster with AVX2 and FMA.
    pub fn gains(&self) -> bool {
        self.has_library_method || self.has_parallel_loop || (self.has_floats && self.has_arithmetic_in_loop)
    }

    pub fn is_numeric(&self) -> bool {
        self.has_floats || self.gains()
    }

    fn has_serial_loop(&self) -> bool {
        self.has_uncounted_loop || !self.counted.is_empty()
    }

    fn block(&mut self, block: &'a Block, in_loop: bool) {
        block.stmts.iter().for_each(|stmt| self.stmt(stmt, in_loop));
    }

    fn stmt(&mut self, stmt: &'a Stmt, in_loop: bool) {
        match stmt {
            Stmt::Let(stmt) => {
                stmt.ty.iter().for_each(|ty| self.visit_type(ty));
                stmt.init.iter().for_each(|init| self.expr(init, in_loop));
                stmt.otherwise.iter().for_each(|block| self.block(block, in_loop));
            }
            Stmt::Expr { expr, .. } => self.expr(expr, in_loop),
        }
    }

    fn expr(&mut self, expr: &'a Expr, in_loop: bool) {
        match &expr.kind {
            ExprKind::Index { base, index } => {
                self.expr(base, in_loop);
                let before = self.has_arithmetic_in_loop;
                self.expr(index, in_loop);
                self.has_arithmetic_in_loop = before;
                return;
            }
            ExprKind::Lit { lit: Lit::Float(_), .. } | ExprKind::Narrow { .. } | ExprKind::Math { .. } => {
                self.has_floats = true;
            }
            ExprKind::Cast { ty, .. } => self.visit_type(ty),
            ExprKind::Convert { function, .. } => self.visit_path(function),
            ExprKind::Method { name, .. } => {
                self.has_library_method |= LIBRARY_METHODS.iter().any(|it| name == it);
                self.has_floats |= FLOAT_METHODS.iter().any(|it| name == it);
            }
            ExprKind::Free { .. } | ExprKind::Summary { .. } => self.has_free_call = true,
            ExprKind::Helper { name, .. } => {
                self.helpers.push(name);
                self.helpers_in_loops.extend(in_loop.then_some(name));
            }
            _ => self.control(expr, in_loop),
        }
        self.has_arithmetic_in_loop |= in_loop && computes(expr);
        expr.operands().into_iter().for_each(|operand| self.expr(operand, in_loop));
    }

    fn control(&mut self, expr: &'a Expr, in_loop: bool) {
        match &expr.kind {
            ExprKind::Block(block) => self.block(block, in_loop),
            ExprKind::If { cond, then, otherwise } => {
                [cond].into_iter().chain(otherwise).for_each(|part| self.expr(part, in_loop));
                self.block(then, in_loop);
            }
            ExprKind::LetCond { value, .. }
            | ExprKind::Break { value: Some(value), .. }
            | ExprKind::Return(Some(value)) => {
                self.expr(value, in_loop);
            }
            ExprKind::Match { value, arms } => {
                let arms = arms.iter().flat_map(|arm| arm.guard.iter().chain([&arm.body]));
                arms.chain([&**value]).for_each(|part| self.expr(part, in_loop));
            }
            ExprKind::While { cond, body, .. } => {
                self.expr(cond, true);
                self.serial_loop(None, body);
            }
            ExprKind::Loop { body, .. } => self.serial_loop(None, body),
            ExprKind::For { over: Over::Array(array), body, .. } => {
                self.expr(array, in_loop);
                self.serial_loop(None, body);
            }
            ExprKind::For { over: Over::Range { from, to, inclusive }, body, .. } => {
                [from, to].into_iter().for_each(|bound| self.expr(bound, in_loop));
                let counted = |(from, to)| Counted { from, to, inclusive: *inclusive, inner: Vec::new() };
                self.serial_loop(constant(from).zip(constant(to)).map(counted), body);
            }
            ExprKind::Parallel(looping) => {
                looping.ranges.as_flattened().iter().for_each(|bound| self.expr(bound, in_loop));
                let mut body = Self::default();
                body.block(&looping.body, true);
                self.has_parallel_loop |= body.has_arithmetic_in_loop;
                self.has_library_method |= body.has_library_method;
                self.helpers_in_loops.extend(body.helpers_in_loops);
            }
            _ => (),
        }
    }

    fn serial_loop(&mut self, counted: Option<Counted>, body: &'a Block) {
        let before = std::mem::take(&mut self.counted);
        self.block(body, true);
        let inner = std::mem::replace(&mut self.counted, before);
        self.has_uncounted_loop |= counted.is_none();
        self.counted.extend(counted.map(|counted| Counted { inner, ..counted }));
    }
}

impl Visit<'_> for Facts<'_> {
    fn visit_ident(&mut self, name: &Ident) {
        self.has_floats |= name == "f32" || name == "f64";
    }
}

fn computes(expr: &Expr) -> bool {
    use ExprKind::*;
    matches!(
        expr.kind,
        Checked { .. }
            | AssignOp { .. }
            | Method { .. }
            | Narrow { .. }
            | Math { .. }
            | Helper { .. }
            | Free { .. }
            | Summary { .. }
    )
}

/// A bound that means the same outside its loop. There, a literal without a type is an `i32`.
fn constant(bound: &Expr) -> Option<proc_macro2::TokenStream> {
    match &bound.kind {
        ExprKind::Lit { negative, lit: Lit::Int(lit) } if lit.base10_parse::<i32>().is_ok() => {
            Some(if *negative { quote::quote!(-#lit) } else { quote::quote!(#lit) })
        }
        ExprKind::Path(path) if is_constant(&path.segments.last()?.ident) => Some(quote::quote!(#path)),
        _ => None,
    }
}

/// Decides for the functions of an actor, whose calls have no cycles.
pub fn plan(functions: &[Function]) -> Plan {
    let all = All(functions.iter().map(|function| (&function.name, (function, Facts::of(function)))).collect());
    let library = all.with_callers(|facts| facts.has_library_method, |function, _| function.calls.iter().collect());
    let burning =
        all.with_callers(|facts| facts.has_serial_loop() || facts.has_free_call, |_, facts| facts.helpers.clone());
    let gains = |facts: &Facts<'_>| facts.gains() || facts.helpers_in_loops.iter().any(|name| library.contains(name));
    // What such a loop calls must be compiled for the same instructions to be inlined.
    let mut repeated: Vec<&Ident> = Vec::new();
    let gaining = all.0.values().filter(|(_, facts)| gains(facts));
    let mut reached: Vec<&Ident> = gaining.flat_map(|(_, facts)| facts.helpers_in_loops.iter().copied()).collect();
    while let Some(name) = reached.pop() {
        if let Some((function, _)) = all.0.get(name).filter(|_| !repeated.contains(&name)) {
            repeated.push(name);
            reached.extend(&function.calls);
        }
    }
    let copies = all.0.iter().filter_map(|(&name, (function, facts))| {
        let (gains, is_repeated) = (gains(facts), repeated.contains(&name));
        (gains || is_repeated)
            .then(|| (name.clone(), Copies { gains, is_repeated, loops: counted(function, &burning) }))
    });
    copies.collect()
}

struct All<'a>(BTreeMap<&'a Ident, (&'a Function, Facts<'a>)>);

impl<'a> All<'a> {
    /// The functions that `has` accepts, and those that reach one through `callees`.
    fn with_callers(
        &self,
        has: impl Fn(&Facts<'a>) -> bool,
        callees: impl Fn(&'a Function, &Facts<'a>) -> Vec<&'a Ident>,
    ) -> Vec<&'a Ident> {
        let mut found: Vec<&Ident> = Vec::new();
        while let Some((name, _)) = self.0.iter().find(|(name, (function, facts))| {
            !found.contains(name) && (has(facts) || callees(function, facts).iter().any(|it| found.contains(it)))
        }) {
            found.push(name);
        }
        found
    }
}

/// See [`Copies::loops`]. The `burning` helpers may burn fuel.
fn counted(function: &Function, burning: &[&Ident]) -> Option<Vec<Counted>> {
    if function.params.iter().any(|param| matches!(&param.pat, Pat::Ident(name) if is_constant(&name.ident))) {
        return None;
    }
    let (mut loops, mut has_burnt) = (Vec::new(), false);
    for stmt in &function.body.stmts {
        let mut facts = Facts::default();
        facts.stmt(stmt, false);
        has_burnt |= facts.has_free_call || facts.helpers.iter().any(|name| burning.contains(name));
        if facts.has_uncounted_loop || (has_burnt && facts.has_serial_loop()) {
            return None;
        }
        loops.extend(facts.counted);
    }
    (!loops.is_empty()).then_some(loops)
}

#[cfg(test)]
mod tests;
