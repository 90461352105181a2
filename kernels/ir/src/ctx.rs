//! The calls of `Ctx`, in one table.
//!
//! The macro, type inference, lowering, the verifier, the interpreter and the CUDA backend all read [`CALLS`]. To add a call, append an
//! entry and write the public method of the same name on `ringfleet_actor::Ctx`.

use ringfleet_abi::limits::TIMER_DELAY_MS_MAX;
use ringfleet_abi::{ActorId, Flags, SetId};

use crate::fault;
use crate::infer;
use crate::interp::{Handling, Sent};
use crate::parallel::{BLOCK, RANGE, REDUCE, WARP};
use crate::program::{CtxValue, LocalId, Operand, Place, StmtKind, Target, Value};
use crate::tables::Bound;
use crate::ty::{Float, Int, Ty};

/// The type of a parameter or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `()`
    Unit,
    /// The call does not return.
    Never,
    /// An integer.
    Int(Int),
    /// `Hlc`
    Stamp,
    /// `ActorId`
    Address,
    /// `ActorRef`
    Actor,
    /// `ReplyTo`
    ReplyTo,
    /// A constant `SetRef`.
    Set,
    /// A constant `Topic`.
    Topic,
    /// A reference to a message.
    Message,
    /// A reference to a one-slot message that the actor itself handles.
    Timer,
    /// A constant `Table` or `Model`.
    Table,
    /// All rows of that table. No program has such a value.
    Rows,
    /// One of its rows.
    Row,
    /// A reference to that model's features.
    Features,
    /// `f32`
    Score,
    /// Zeroes of any type.
    Scratch,
    /// An `f32` for each of that model's outputs.
    Scores,
}

impl Kind {
    /// Whether this is the message of a send.
    #[must_use]
    pub fn is_message(self) -> bool {
        matches!(self, Kind::Message | Kind::Timer)
    }

    /// The integers that backends see in its place: the leading fields of a struct, or the tag of a set or topic.
    pub(crate) fn words(self) -> Vec<Int> {
        match self {
            Kind::Unit | Kind::Never | Kind::Message | Kind::Timer => Vec::new(),
            Kind::Rows | Kind::Row | Kind::Features | Kind::Score | Kind::Scores | Kind::Scratch => Vec::new(),
            Kind::Int(int) => vec![int],
            Kind::Stamp => vec![Int::U64],
            Kind::Address => vec![Int::U16, Int::U64],
            Kind::Actor => vec![Int::U32, Int::U64],
            Kind::ReplyTo => vec![Int::U64, Int::U16],
            Kind::Set | Kind::Topic | Kind::Table => vec![Int::U32],
        }
    }

    /// Its type in a handler. A message has the type of its argument, and rows and features that of their table.
    pub(crate) fn ty(self) -> Ty {
        match self {
            Kind::Unit | Kind::Message | Kind::Timer | Kind::Rows | Kind::Row | Kind::Features => Ty::Unit,
            Kind::Scratch | Kind::Scores => Ty::Unit,
            Kind::Score => Ty::Float(Float::F32),
            Kind::Never => Ty::Never,
            Kind::Int(int) => Ty::Int(int),
            Kind::Stamp => infer::hlc(),
            Kind::Address => infer::actor_id(),
            Kind::Actor => infer::actor_ref(),
            Kind::ReplyTo => infer::reply_to(),
            Kind::Set | Kind::Topic | Kind::Table => Ty::Int(Int::U32),
        }
    }
}

/// The type behind the deprecated `raw::CtxCall`. It has this name so that its derives use nothing deprecated.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ReleasedCall {
    Tell,
    Reply,
    After,
    Sender,
    Key,
    Now,
    Stop,
    Fail,
    Random,
    RandomBelow,
}

/// What a call does in the interpreter: from the words of its arguments to the words of its result, or a fault.
type Run = fn(&mut Handling<'_>, &[u64]) -> Result<[u64; 2], u32>;

/// A call of `Ctx`.
#[derive(Debug)]
pub struct Call {
    /// The method's name.
    pub name: &'static str,
    /// Its parameters. A message comes last.
    pub params: &'static [Kind],
    /// Its result.
    pub gives: Kind,
    /// Whether it can fault. The native method then returns a `Result`, and device code sets `rf_ctx.fault`.
    pub faults: bool,
    /// Its CUDA C++: `$0`, `$1` are argument words, `$r0`, `$r1` result words, `$message` is the kind and the body, and `$table`
    /// the entry of the table.
    pub(crate) device: &'static str,
    pub(crate) run: Run,
}

/// Every call. Programs and stored packages refer to them by position, so new ones go at the end.
pub static CALLS: &[Call] = &[
    Call {
        name: "tell",
        params: &[Kind::Actor, Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.tell($0, $1, $message);",
        run: |it, x| it.send(Sent::Tag(x[0] as u32), ActorId::new(SetId::NONE, x[1]), Flags::NONE),
    },
    Call {
        name: "reply",
        params: &[Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.reply($message);",
        run: |it, _| {
            let flags = if it.incoming.flags().has(Flags::ASK) { Flags::REPLY } else { Flags::NONE };
            it.effects.replied = true;
            it.send(Sent::Set(it.incoming.from().set), it.incoming.from(), flags)
        },
    },
    Call {
        name: "after",
        params: &[Kind::Int(Int::U32), Kind::Timer],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.after($0, $message);",
        run: |it, x| match x[0] as u32 {
            delay_ms @ ..=TIMER_DELAY_MS_MAX => it.send(Sent::Timer(delay_ms), it.incoming.to(), Flags::NONE),
            _ => Err(fault::DELAY_TOO_LONG),
        },
    },
    Call {
        name: "sender",
        params: &[],
        gives: Kind::Address,
        faults: false,
        device: "$r0 = rf_ctx.message.from_set; $r1 = rf_ctx.message.from_key;",
        run: |it, _| Ok([it.incoming.from_set.into(), it.incoming.from_key]),
    },
    Call {
        name: "key",
        params: &[],
        gives: Kind::Int(Int::U64),
        faults: false,
        device: "$r0 = rf_ctx.key();",
        run: |it, _| Ok([it.incoming.to_key, 0]),
    },
    Call {
        name: "now",
        params: &[],
        gives: Kind::Stamp,
        faults: false,
        device: "$r0 = rf_ctx.now();",
        run: |it, _| Ok([it.hlc, 0]),
    },
    Call {
        name: "random",
        params: &[],
        gives: Kind::Int(Int::U64),
        faults: false,
        device: "$r0 = rf_ctx.random();",
        run: |it, _| Ok([it.draws.random(it.incoming.to_key), 0]),
    },
    Call {
        name: "random_below",
        params: &[Kind::Int(Int::U64)],
        gives: Kind::Int(Int::U64),
        faults: true,
        device: "rf_ctx.fault = rf_ctx.random_below($0, $r0);",
        run: |it, x| Ok([it.draws.random_below(it.incoming.to_key, x[0]).ok_or(fault::DIVIDE_BY_ZERO)?, 0]),
    },
    Call {
        name: "fail",
        params: &[Kind::Int(Int::U16)],
        gives: Kind::Never,
        faults: false,
        device: "rf_ctx.fault = rf_ctx.fail($0);",
        run: |_, x| Err(fault::USER | (x[0] as u32) << 16),
    },
    Call {
        name: "stop",
        params: &[],
        gives: Kind::Unit,
        faults: false,
        device: "rf_ctx.stop();",
        run: |it, _| {
            it.effects.stopped = true;
            Ok([0; 2])
        },
    },
    Call {
        name: "publish",
        params: &[Kind::Topic, Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.publish($0, $message);",
        run: |it, x| it.send(Sent::Set(SetId::CLIENT), ActorId::topic(x[0] as u32), Flags::NONE),
    },
    Call {
        name: "broadcast",
        params: &[Kind::Set, Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.broadcast($0, $message);",
        run: |it, x| it.send(Sent::Tag(x[0] as u32), ActorId::new(SetId::NONE, 0), Flags::BROADCAST),
    },
    Call {
        name: "defer_reply",
        params: &[],
        gives: Kind::ReplyTo,
        faults: false,
        device: "rf_ctx.defer(); $r0 = rf_ctx.message.from_key; $r1 = rf_ctx.message.from_set;",
        run: |it, _| {
            it.effects.replied = true;
            Ok([it.incoming.from_key, it.incoming.from_set.into()])
        },
    },
    Call {
        name: "reply_to",
        params: &[Kind::ReplyTo, Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.reply_to($1, $0, $message);",
        run: |it, x| {
            let to = ActorId::new(SetId(x[1] as u16), x[0]);
            it.effects.replied |= to == it.incoming.from();
            it.send(Sent::Set(to.set), to, if to.set == SetId::CLIENT { Flags::REPLY } else { Flags::NONE })
        },
    },
    Call {
        name: "table",
        params: &[Kind::Table],
        gives: Kind::Rows,
        faults: false,
        device: "",
        run: |_, _| Ok([0; 2]),
    },
    Call {
        name: "table_version",
        params: &[Kind::Table],
        gives: Kind::Int(Int::U32),
        faults: false,
        device: "$r0 = $table.version;",
        run: |it, x| Ok([Bound::find(it.tables, x[0]).version.into(), 0]),
    },
    Call {
        name: "score",
        params: &[Kind::Table, Kind::Features],
        gives: Kind::Score,
        faults: true,
        device: "rf_ctx.fault = rf_score($table, $1.at, rf_ctx.model_steps, $r0);",
        run: |it, x| Ok([Bound::find(it.tables, x[0]).score(&it.features, &mut it.model_steps)?.into(), 0]),
    },
    Call {
        name: TABLE_LEN,
        params: &[Kind::Table],
        gives: Kind::Int(Int::U64),
        faults: false,
        device: "$r0 = $table.rows;",
        run: |it, x| Ok([Bound::find(it.tables, x[0]).rows, 0]),
    },
    // The backends copy or refer to the row themselves.
    Call {
        name: TABLE_ROW,
        params: &[Kind::Table, Kind::Int(Int::U64)],
        gives: Kind::Row,
        faults: true,
        device: "",
        run: |_, _| Ok([0; 2]),
    },
    // Reductions send within the actor's own set, whatever its name.
    Call {
        name: "__tell_member",
        params: &[Kind::Int(Int::U64), Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.tell(rf_ctx.tag, $0, $message);",
        run: |it, x| it.send(Sent::Tag(it.draws.tag), ActorId::new(SetId::NONE, x[0]), Flags::NONE),
    },
    Call {
        name: "__broadcast_members",
        params: &[Kind::Message],
        gives: Kind::Unit,
        faults: true,
        device: "rf_ctx.broadcast(rf_ctx.tag, $message);",
        run: |it, _| it.send(Sent::Tag(it.draws.tag), ActorId::new(SetId::NONE, 0), Flags::BROADCAST),
    },
    Call {
        name: "scratch",
        params: &[],
        gives: Kind::Scratch,
        faults: false,
        device: "rf_wide_zero(rf_ctx.wide, &$r0, sizeof $r0);",
        run: |_, _| Ok([0; 2]),
    },
    marker(WARP, &[], Kind::Unit),
    marker(BLOCK, &[], Kind::Unit),
    marker(RANGE, &[Kind::Int(Int::Usize), Kind::Int(Int::Usize)], Kind::Int(Int::Usize)),
    marker(REDUCE, &[Kind::Int(Int::U8)], Kind::Scratch),
    // The interpreter stores the array itself.
    Call {
        name: "scores",
        params: &[Kind::Table, Kind::Features],
        gives: Kind::Scores,
        faults: true,
        device: "rf_ctx.fault = rf_scores($table, $1.at, rf_ctx.model_steps, $r0.at);",
        run: |_, _| Ok([0; 2]),
    },
];

/// A call that does nothing by itself: see [`crate::parallel`].
const fn marker(name: &'static str, params: &'static [Kind], gives: Kind) -> Call {
    Call { name, params, gives, faults: false, device: "", run: |_, _| Ok([0; 2]) }
}

/// The calls that `ctx.table(..).len()` and `ctx.table(..)[index]` become. They are not methods of `Ctx`.
pub(crate) const TABLE_LEN: &str = "table.len";
pub(crate) const TABLE_ROW: &str = "table.row";

/// The position of a call in [`CALLS`], and the call.
#[must_use]
pub fn find(name: &str) -> Option<(u32, &'static Call)> {
    (0..).zip(CALLS).find(|(_, call)| call.name == name)
}

impl Call {
    /// Whether handlers call it by its name.
    #[must_use]
    pub fn is_method(&self) -> bool {
        !self.name.contains('.') && !self.name.starts_with("__")
    }

    /// Whether it sends a message.
    #[must_use]
    pub fn sends(&self) -> bool {
        self.params.iter().any(|param| param.is_message())
    }
}

/// One use of a call in a program.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub call: &'static Call,
    /// The words of the arguments.
    pub args: Vec<Operand>,
    /// A position among the program's messages, and the body.
    pub message: Option<(u32, Operand)>,
    /// Where each word of the result goes, if anywhere.
    pub results: Vec<Option<LocalId>>,
}

// The first calls have statements of their own. A program's bytes are part of its code hash, so they keep that encoding.
impl Invocation {
    /// The statement that stores it.
    pub fn encode(self) -> StmtKind {
        let Self { call, args, message, results } = self;
        let set = |root: &LocalId, value| StmtKind::Set { to: Place { root: *root, steps: Vec::new() }, value };
        match (call.name, &args[..], message, &results[..]) {
            ("tell", &[tag, key], Some((message, body)), _) => {
                StmtKind::Send { to: Target::Actor { tag, key }, message, body }
            }
            ("reply", _, Some((message, body)), _) => StmtKind::Send { to: Target::Sender, message, body },
            ("after", &[delay_ms], Some((message, body)), _) => {
                StmtKind::Send { to: Target::Later { delay_ms }, message, body }
            }
            ("sender", _, _, [Some(to), None]) => set(to, Value::Ctx(CtxValue::SenderSet)),
            ("sender", _, _, [None, Some(to)]) => set(to, Value::Ctx(CtxValue::SenderKey)),
            ("key", _, _, [Some(to)]) => set(to, Value::Ctx(CtxValue::Key)),
            ("now", _, _, [Some(to)]) => set(to, Value::Ctx(CtxValue::Now)),
            ("random", _, _, [Some(to)]) => set(to, Value::Ctx(CtxValue::Random)),
            ("random_below", &[bound], _, [Some(to)]) => set(to, Value::RandomBelow(bound)),
            ("fail", &[code], _, _) => StmtKind::Fail(code),
            ("stop", ..) => StmtKind::Stop,
            _ => StmtKind::Ctx { call: find(call.name).map_or(u32::MAX, |(at, _)| at), args, message, results },
        }
    }

    /// The inverse of [`Invocation::encode`]; `None` if the statement is not a valid call of `Ctx`.
    pub fn decode(stmt: &StmtKind) -> Option<Self> {
        let (name, args, message, results) = match stmt {
            StmtKind::Ctx { call, args, message, results } => {
                (CALLS.get(*call as usize)?.name, args.clone(), *message, results.clone())
            }
            StmtKind::Send { to, message, body } => {
                let (name, args) = match *to {
                    Target::Actor { tag, key } => ("tell", vec![tag, key]),
                    Target::Sender => ("reply", vec![]),
                    Target::Later { delay_ms } => ("after", vec![delay_ms]),
                };
                (name, args, Some((*message, *body)), vec![])
            }
            StmtKind::Set { to, value } if to.steps.is_empty() => {
                let to = Some(to.root);
                match *value {
                    Value::Ctx(CtxValue::SenderSet) => ("sender", vec![], None, vec![to, None]),
                    Value::Ctx(CtxValue::SenderKey) => ("sender", vec![], None, vec![None, to]),
                    Value::Ctx(CtxValue::Key) => ("key", vec![], None, vec![to]),
                    Value::Ctx(CtxValue::Now) => ("now", vec![], None, vec![to]),
                    Value::Ctx(CtxValue::Random) => ("random", vec![], None, vec![to]),
                    Value::RandomBelow(bound) => ("random_below", vec![bound], None, vec![to]),
                    _ => return None,
                }
            }
            StmtKind::Fail(code) => ("fail", vec![*code], None, vec![]),
            StmtKind::Stop => ("stop", vec![], None, vec![]),
            _ => return None,
        };
        Some(Self { call: find(name)?.1, args, message, results })
    }
}
