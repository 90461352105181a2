//! What generated code calls.
//!
//! Every argument and result is one word. A pointer leads to a value of the type that the call's description says, which need not be
//! aligned. A result of type `u64` that is not described otherwise is 0 or the code of a fault.

use std::ptr;
use std::slice::{from_raw_parts, from_raw_parts_mut};

use ringfleet_actor::loaded::{Outgoing, Sending};
use ringfleet_actor::{Combiner, Ctx, Fault, TableDescriptor};
use ringfleet_ir::fault::OUT_OF_BOUNDS;
use ringfleet_ir::program::{BoundedOp, Op};
use ringfleet_ir::scalar::{self, Outcome, Scalar};

use crate::equality::{Equality, length};

/// One invocation.
#[repr(C)]
pub(crate) struct Env<'a, 'b> {
    pub fuel: u32,
    pub site: u32,
    /// The results of the last call.
    pub words: [u64; 2],
    pub key: u64,
    pub ctx: &'a mut Ctx<'b>,
}

fn code(outcome: Result<(), Fault>) -> u64 {
    outcome.map_or_else(|fault| fault.code().into(), |()| 0)
}

pub(crate) unsafe extern "C" fn copy(to: *mut u8, from: *const u8, bytes: usize) -> u64 {
    // SAFETY: both are values of that size.
    unsafe { ptr::copy(from, to, bytes) };
    0
}

pub(crate) unsafe extern "C" fn repeat(to: *mut u8, element: *const u8, stride: usize, len: usize) -> u64 {
    // SAFETY: `to` is an array of at least one such element.
    let array = unsafe {
        ptr::copy(element, to, stride);
        from_raw_parts_mut(to, stride * len)
    };
    let mut filled = stride;
    while filled < array.len() {
        let count = filled.min(array.len() - filled);
        array.copy_within(..count, filled);
        filled += count;
    }
    0
}

/// Returns a `bool`.
pub(crate) unsafe extern "C" fn are_equal(how: &Equality, a: *const u8, b: *const u8, bytes: usize) -> u64 {
    // SAFETY: both are values of that size.
    unsafe { how.holds(from_raw_parts(a, bytes), from_raw_parts(b, bytes)).into() }
}

/// An operation that is left to the interpreter's arithmetic.
pub(crate) struct Operation {
    pub op: Op,
    /// The types of the first two operands, and of the result.
    pub types: [Scalar; 3],
    pub operands: usize,
    /// Without the tag of an `Option`.
    pub result_bytes: usize,
}

/// `operands` are zero-extended.
pub(crate) unsafe extern "C" fn operate(it: &Operation, operands: *const [u128; 3], result: *mut u8) -> u64 {
    // SAFETY: the first so many are written, and the others are not read.
    let operands = [0, 1, 2]
        .map(|at| if at < it.operands { unsafe { operands.cast::<u128>().add(at).read_unaligned() } } else { 0 });
    let (at, bits) = match scalar::apply(it.op, it.types[0], it.types[1], it.types[2], &operands[..it.operands]) {
        Err(fault) => return fault.into(),
        Ok(Outcome::Bits(bits)) => (0, bits),
        Ok(Outcome::Maybe(maybe)) => {
            // SAFETY: the result is an `Option`, whose tag comes first.
            unsafe { result.write(maybe.is_some().into()) };
            (1, maybe.unwrap_or(0))
        }
    };
    // SAFETY: the result has that many bytes there.
    unsafe { ptr::copy_nonoverlapping(bits.to_le_bytes().as_ptr(), result.add(at), it.result_bytes) };
    0
}

/// An operation on a vector or string.
pub(crate) struct Bounded {
    pub op: BoundedOp,
    pub capacity: usize,
    pub head: usize,
    pub stride: usize,
    /// The capacity of its argument, if that is a string.
    pub text: Option<usize>,
    pub elements: Equality,
}

impl Bounded {
    /// The bytes of an element, or those in use of a string.
    unsafe fn argument(&self, at: *const u8) -> *const [u8] {
        // SAFETY: a string begins with its length.
        let text = |capacity| unsafe { ptr::slice_from_raw_parts(at.add(2), length(from_raw_parts(at, 2), capacity)) };
        self.text.map_or(ptr::slice_from_raw_parts(at, self.stride), text)
    }
}

/// Returns a `bool`, or the `i8` of a comparison.
pub(crate) unsafe extern "C" fn query(it: &Bounded, on: *const u8, argument: *const u8) -> u64 {
    // SAFETY: they are the values that `it` describes.
    let (used, other) = unsafe {
        let len = length(from_raw_parts(on, 2), it.capacity);
        (from_raw_parts(on.add(it.head), len * it.stride), &*it.argument(argument))
    };
    match it.op {
        BoundedOp::Contains if it.text.is_none() => {
            used.chunks(it.stride).any(|one| it.elements.holds(one, other)).into()
        }
        BoundedOp::Contains => (0..=used.len()).any(|at| used[at..].starts_with(other)).into(),
        BoundedOp::StartsWith => used.starts_with(other).into(),
        BoundedOp::EndsWith => used.ends_with(other).into(),
        _ => used.cmp(other) as i8 as u64,
    }
}

pub(crate) unsafe extern "C" fn edit(it: &Bounded, on: *mut u8, index: usize, argument: *const u8) -> u64 {
    // SAFETY: they are the values that `it` describes, and each arm stays within the capacity. A string may be appended to itself, so
    // no reference is held while either is written.
    unsafe {
        let (len, stride) = (length(from_raw_parts(on, 2), it.capacity), it.stride);
        let at = |index: usize| on.add(it.head + index * stride);
        let new_len = match it.op {
            BoundedOp::Insert if index <= len && len < it.capacity => {
                ptr::copy(at(index), at(index + 1), (len - index) * stride);
                ptr::copy(argument, at(index), stride);
                len + 1
            }
            BoundedOp::Remove if index < len => {
                ptr::copy(at(index + 1), at(index), (len - index - 1) * stride);
                len - 1
            }
            BoundedOp::Truncate => index.min(len),
            BoundedOp::Append if len + it.argument(argument).len() <= it.capacity => {
                let text = it.argument(argument);
                ptr::copy(text.cast(), at(len), text.len());
                len + text.len()
            }
            _ => return OUT_OF_BOUNDS.into(),
        };
        ptr::write_bytes(at(new_len), 0, len.saturating_sub(new_len) * stride);
        on.cast::<[u8; 2]>().write((new_len as u16).to_le_bytes());
    }
    0
}

/// A call of `Ctx` that sends.
pub(crate) struct Send {
    pub how: Sending,
    pub kind: u16,
    pub combiner: Combiner,
    pub bytes: usize,
}

unsafe extern "C" fn send(env: &mut Env<'_, '_>, it: &Send, first: u64, second: u64, body: *const u8) -> u64 {
    // SAFETY: it is a message of that size.
    let payload = unsafe { from_raw_parts(body, it.bytes) };
    code(it.how.send(env.ctx, [first, second], Outgoing { kind: it.kind, combiner: it.combiner, payload }))
}

/// [`send`] for a tell or a reply of exactly `BYTES`, without a dispatch or a call to copy.
unsafe extern "C" fn send_short<const IS_TELL: bool, const BYTES: usize>(
    env: &mut Env<'_, '_>,
    it: &Send,
    first: u64,
    second: u64,
    body: *const [u8; BYTES],
) -> u64 {
    let how = if IS_TELL { Sending::Tell } else { Sending::Reply };
    // SAFETY: it is a message of that size.
    let payload = unsafe { &*body };
    code(how.send(env.ctx, [first, second], Outgoing { kind: it.kind, combiner: it.combiner, payload }))
}

impl Send {
    /// The function that makes this call.
    pub(crate) fn function(&self) -> *const () {
        macro_rules! by_size {
            ($($bytes:literal)*) => {
                match (self.how, self.bytes) {
                    $((Sending::Tell, $bytes) => send_short::<true, $bytes> as *const (),
                    (Sending::Reply, $bytes) => send_short::<false, $bytes> as *const (),)*
                    _ => send as *const (),
                }
            };
        }
        by_size!(8 16 24 32)
    }
}

/// A call of `Ctx` whose results are words.
pub(crate) type Ask = extern "C" fn(&mut Env<'_, '_>, u64) -> u64;

/// The call with this name.
pub(crate) fn ask(name: &str) -> Option<Ask> {
    macro_rules! calls {
        ($($name:literal => |$ctx:ident, $word:pat_param| $words:expr,)*) => {
            match name {
                $($name => {
                    extern "C" fn call(env: &mut Env<'_, '_>, $word: u64) -> u64 {
                        let $ctx = &mut *env.ctx;
                        let words: Result<[u64; 2], Fault> = $words;
                        code(words.map(|words| env.words = words))
                    }
                    Some(call)
                })*
                _ => None,
            }
        };
    }
    calls! {
        "sender" => |ctx, _| Ok([ctx.sender().set.0.into(), ctx.sender().key]),
        "now" => |ctx, _| Ok([ctx.now().0, 0]),
        "random" => |ctx, _| Ok([ctx.random(), 0]),
        "random_below" => |ctx, bound| ctx.random_below(bound).map(|number| [number, 0]),
        "fail" => |ctx, number| Err(ctx.fail(number as u16)),
        "stop" => |ctx, _| {
            ctx.stop();
            Ok([0; 2])
        },
        "defer_reply" => |ctx, _| {
            let _ = ctx.defer_reply();
            Ok([ctx.sender().key, ctx.sender().set.0.into()])
        },
    }
}

/// A use of a table or model.
pub(crate) struct Table {
    /// A table that is not declared is empty.
    pub descriptor: Option<TableDescriptor>,
    /// The bytes of the row, or of the features.
    pub bytes: usize,
    pub outputs: usize,
}

/// Gives the version and the number of rows as words.
pub(crate) extern "C" fn describe(env: &mut Env<'_, '_>, it: &Table) -> u64 {
    let data = it.descriptor.as_ref().and_then(|table| env.ctx.table_data(table));
    env.words = data.map_or([0; 2], |data| [data.version().into(), data.rows()]);
    0
}

/// Gives the row's address as the first word. The table outlives the invocation.
pub(crate) extern "C" fn row(env: &mut Env<'_, '_>, it: &Table, index: usize) -> u64 {
    let data = it.descriptor.as_ref().and_then(|table| env.ctx.table_data(table));
    let row = data.and_then(|data| data.bytes().get(index.checked_mul(it.bytes)?..)?.get(..it.bytes.max(1)));
    code(row.map(|row| env.words[0] = row.as_ptr().expose_provenance() as u64).ok_or(Fault::OutOfBounds))
}

pub(crate) unsafe extern "C" fn score(env: &mut Env<'_, '_>, it: &Table, features: *const f32, scores: *mut u8) -> u64 {
    let count = it.bytes / 4;
    let table = it.descriptor.as_ref().filter(|table| table.features() == Some(count) && table.outputs() == it.outputs);
    let model = match env.ctx.charge_model(table.and_then(|table| env.ctx.table_data(table)), it.outputs) {
        Ok(model) => model,
        Err(fault) => return fault.code().into(),
    };
    let copied;
    // SAFETY: it is an array of so many floats.
    let features = unsafe {
        if features.is_aligned() {
            from_raw_parts(features, count)
        } else {
            copied = Vec::from_iter((0..count).map(|at| features.add(at).read_unaligned()));
            &copied
        }
    };
    let (mut one, mut many) = ([0.0], Vec::new());
    let outputs = if it.outputs == 1 {
        &mut one[..]
    } else {
        many.resize(it.outputs, 0.0);
        &mut many
    };
    model.scores(features, outputs);
    // SAFETY: the result has a float for each output.
    unsafe { ptr::copy_nonoverlapping(outputs.as_ptr().cast(), scores, 4 * it.outputs) };
    0
}
