//! The checked form of handlers: a tree of what GPU code can carry, and nothing else.
//!
//! `lower` makes it, backends read it. Arithmetic that may fail, indices and loops are nodes of their own, so that no backend
//! can forget a check. Types appear where the text names them; leaves (literals, patterns, names) are kept as syntax.

use proc_macro2::{Ident, Span, TokenStream};
use ringfleet_ir::parallel::Reduce;
use ringfleet_ir::{bounded, ctx};
use syn::{Lifetime, Lit, Member, Pat, Path, Type};

/// All functions of one `#[handlers]` block.
pub struct Program {
    pub consts: Vec<syn::ImplItemConst>,
    pub functions: Vec<Function>,
}

/// A handler or a helper.
pub struct Function {
    pub name: Ident,
    pub attrs: Vec<syn::Attribute>,
    pub role: Role,
    pub receiver: Receiver,
    /// The `self` of the signature: names in the body are looked up from where it was written.
    pub self_token: Option<syn::Token![self]>,
    /// The `mut` of `mut self`.
    pub self_mut: Option<syn::Token![mut]>,
    pub params: Vec<Param>,
    /// What it gives; `None` is `()`.
    pub gives: Option<Type>,
    pub body: Block,
    /// Helpers that it calls, with the places of the calls.
    pub calls: Vec<Ident>,
    /// Messages that it makes.
    pub sends: Vec<Path>,
    pub width: WidthNeeds,
}

/// Whether a function needs a wide type, and what must not because its parallel loops call it.
#[derive(Default)]
pub struct WidthNeeds {
    /// Its own text has a parallel loop or scratch memory.
    pub is_wide: bool,
    pub free_calls: Vec<Path>,
    pub helpers_in_loops: Vec<Ident>,
    pub free_calls_in_loops: Vec<Path>,
}

pub enum Role {
    /// Handles this message.
    Handler(Box<Type>),
    Helper,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Receiver {
    None,
    Shared,
    Mut,
    Value,
}

pub struct Param {
    pub pat: Pat,
    pub ty: Type,
}

pub struct Block {
    pub stmts: Vec<Stmt>,
}

pub enum Stmt {
    Let(Box<Let>),
    /// An expression; `semi` says whether its value is dropped.
    Expr {
        expr: Box<Expr>,
        semi: bool,
    },
}

pub struct Let {
    pub pat: Pat,
    pub ty: Option<Type>,
    pub init: Option<Expr>,
    /// The block of a `let .. else`.
    pub otherwise: Option<Block>,
}

pub struct Expr {
    pub kind: ExprKind,
    pub span: Span,
}

pub enum ExprKind {
    /// A literal, negative ones included.
    Lit {
        negative: bool,
        lit: Lit,
    },
    /// A local, a parameter or a constant.
    Path(Path),
    Field {
        base: Box<Expr>,
        member: Member,
    },
    Index {
        base: Box<Expr>,
        index: Box<Expr>,
    },
    /// `*reference`, for parameters that are references.
    Deref(Box<Expr>),
    Not(Box<Expr>),
    Neg(Box<Expr>),
    /// An operation that may fail: `a + b`, `a.rem_euclid(b)`, `a.clamp(b, c)`.
    Checked {
        op: CheckedOp,
        operands: Vec<Expr>,
    },
    /// `== != < <= > >= && || & | ^`: operations that cannot fail.
    Binary {
        op: syn::BinOp,
        left: Box<Expr>,
        right: Box<Expr>,
    },
    Assign {
        place: Box<Expr>,
        value: Box<Expr>,
    },
    AssignOp {
        op: AssignOp,
        place: Box<Expr>,
        value: Box<Expr>,
    },
    Cast {
        value: Box<Expr>,
        ty: Type,
    },
    /// A method of a number that cannot fail.
    Method {
        receiver: Box<Expr>,
        name: Ident,
        args: Vec<Expr>,
    },
    /// `u64::from(x)`, `f32::from_bits(x)`
    Convert {
        function: Path,
        args: Vec<Expr>,
    },
    /// `F16::from_f32(x)`, `F16::from_bits(x)`
    Narrow {
        ty: Path,
        name: Ident,
        value: Box<Expr>,
    },
    /// `self.helper(..)` or, without `self`, `Self::helper(..)`
    Helper {
        on: Option<Path>,
        name: Ident,
        args: Vec<Expr>,
    },
    /// `area(..)`: a free function with `#[device_fn]`
    Free {
        path: Path,
        args: Vec<Expr>,
    },
    /// `self.spent.add(..)`: a method of a summary in the state
    Summary {
        /// An expression of the receiver's type that needs no variable.
        typed: Box<TokenStream>,
        name: Ident,
        /// The first is a reference to the receiver.
        args: Vec<Expr>,
    },
    /// `math::exp(x)`
    Math {
        /// What stands before the name: perhaps another module called `math`.
        module: Path,
        name: Ident,
        args: Vec<Expr>,
    },
    /// `Type::at(key)` and `Type::in_set(name, key)`
    Actor {
        function: Path,
        args: Vec<Expr>,
    },
    /// `ctx.name(..)`
    Ctx {
        ctx: Ident,
        /// Its position in the table of calls, and its entry.
        call: (u32, &'static ctx::Call),
        name: Ident,
        args: Vec<Expr>,
        /// The type of a sent message, if the text names it.
        message: Option<Path>,
    },
    Struct {
        path: Path,
        fields: Vec<(Member, Expr)>,
        /// `..base`
        base: Option<Box<Expr>>,
    },
    /// A value that is the same every time, such as `Type::default()`. Programs hold it as a constant.
    Constant(TokenStream),
    /// The constant that names a topic.
    Topic(Path),
    /// The constant that names a table or model.
    Table(Path),
    /// The target of a broadcast.
    Set(TokenStream),
    /// A new `BoundedString` with this text, and the native code that makes it.
    NewText(String, TokenStream),
    /// A new `BoundedVec`: the native code that makes it.
    NewVector(TokenStream),
    /// `text.as_str()`
    AsStr(Box<Expr>),
    /// A method of a string or vector.
    Bounded {
        receiver: Box<Expr>,
        method: bounded::Method,
        name: Ident,
        args: Vec<Expr>,
    },
    Tuple(Vec<Expr>),
    Array(Vec<Expr>),
    Repeat {
        element: Box<Expr>,
        len: Box<Expr>,
    },
    /// `&x` or `&mut x`, as an argument or the value of a `let`.
    Ref {
        mutable: bool,
        value: Box<Expr>,
    },
    Block(Block),
    If {
        cond: Box<Expr>,
        then: Block,
        otherwise: Option<Box<Expr>>,
    },
    /// `let pat = value` as a condition.
    LetCond {
        pat: Pat,
        value: Box<Expr>,
    },
    Match {
        value: Box<Expr>,
        arms: Vec<Arm>,
    },
    While {
        label: Option<Lifetime>,
        cond: Box<Expr>,
        body: Block,
    },
    Loop {
        label: Option<Lifetime>,
        body: Block,
    },
    For {
        label: Option<Lifetime>,
        pat: Pat,
        over: Over,
        body: Block,
    },
    Break {
        label: Option<Lifetime>,
        value: Option<Box<Expr>>,
    },
    Continue {
        label: Option<Lifetime>,
    },
    Return(Option<Box<Expr>>),
    Parallel(Box<Parallel>),
}

impl Expr {
    /// The expressions directly inside one that does not branch, loop or jump.
    pub fn operands(&self) -> Vec<&Expr> {
        use ExprKind::*;
        match &self.kind {
            Field { base: one, .. } | Deref(one) | Not(one) | Neg(one) | AsStr(one) => vec![one],
            Cast { value, .. } | Narrow { value, .. } | Ref { value, .. } | Repeat { element: value, .. } => {
                vec![value]
            }
            Index { base: a, index: b } | Binary { left: a, right: b, .. } => vec![a, b],
            Assign { place, value } | AssignOp { place, value, .. } => vec![place, value],
            Checked { operands: all, .. } | Tuple(all) | Array(all) => all.iter().collect(),
            Convert { args, .. } | Helper { args, .. } | Free { args, .. } => args.iter().collect(),
            Summary { args, .. } => args.iter().collect(),
            Math { args, .. } | Actor { args, .. } | Ctx { args, .. } => args.iter().collect(),
            Method { receiver, args, .. } | Bounded { receiver, args, .. } => {
                [&**receiver].into_iter().chain(args).collect()
            }
            Struct { fields, base, .. } => fields.iter().map(|(_, value)| value).chain(base.as_deref()).collect(),
            Lit { .. } | Path(_) | Constant(_) | Topic(_) | Table(_) | Set(_) | NewText(..) | NewVector(_) => {
                Vec::new()
            }
            Block(_) | If { .. } | LetCond { .. } | Match { .. } | While { .. } | Loop { .. } | For { .. } => {
                Vec::new()
            }
            Break { .. } | Continue { .. } | Return(_) | Parallel(_) => Vec::new(),
        }
    }
}

/// `for (y, x) in par(a..b, c..d)`
pub struct Parallel {
    pub label: Option<Lifetime>,
    /// The name of each range; `None` for `_`.
    pub variables: Vec<Option<Ident>>,
    pub ranges: Vec<[Expr; 2]>,
    pub body: Block,
    /// The outer variables that it reduces.
    pub reductions: Vec<(Ident, Reduce)>,
    /// Whether an iteration may end early.
    pub continues: bool,
}

pub struct Arm {
    pub pat: Pat,
    pub guard: Option<Expr>,
    pub body: Expr,
}

/// What a `for` walks over.
pub enum Over {
    Range { from: Box<Expr>, to: Box<Expr>, inclusive: bool },
    Array(Box<Expr>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckedOp {
    Add,
    Sub,
    Mul,
    Div,
    Rem,
    Shl,
    Shr,
    DivEuclid,
    RemEuclid,
    Abs,
    Pow,
    Clamp,
}

#[derive(Clone, Copy)]
pub enum AssignOp {
    Checked(CheckedOp),
    /// `&= |= ^=`
    Bits(syn::BinOp),
}
