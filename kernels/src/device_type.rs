//! The device side of an actor type: text and a descriptor. This is the seam to generated code: whatever makes the text, it
//! defines `MAX_SENDS`, `State`, `init` and `handle` as `device/ctx.cuh` or `device/wide_api.cuh` says, and may use `OWN_TAG` (the tag of the set that is named like the
//! type) and `KIND_Name` of each kind it lists.

use std::fmt::Write;

use ringfleet_abi::Combiner;
use ringfleet_abi::hash::{fnv1a16, fnv1a32};
use ringfleet_abi::limits::{BULK_SENT_BYTES_MAX, MESSAGE_SLOTS_MAX, PAYLOAD_BYTES_MAX};
use ringfleet_abi::slots::slots_for;
use ringfleet_ir::cuda::DeviceCode;

/// A kind of message that the text names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The message's name.
    pub name: &'static str,
}

impl Kind {
    /// The number in envelopes.
    #[must_use]
    pub const fn number(self) -> u16 {
        fnv1a16(self.name.as_bytes())
    }
}

/// An actor type that device code exists for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceType {
    /// The type's name, such as `flights.carrier`.
    pub name: String,
    /// Bytes of the state on the device, a multiple of 16.
    pub state_bytes: u32,
    /// Hash of the fields of the state: types with equal ones read each other's images. 0: not known.
    pub layout_hash: u64,
    /// The most messages that one handling sends.
    pub max_sends: u32,
    /// Whether handlers draw random numbers: records then have a [`RECORD_KEEP_BYTES`] behind the state.
    pub draws: bool,
    /// Messages that the text names.
    pub kinds: Vec<Kind>,
    /// The text.
    pub text: String,
}

/// Declares the function that gives the combiner of a kind, or 0.
const COMBINER_OF: &str = "RF_FN u32 rf_combiner_of(u32 kind)";

/// The same for the kinds that a type handles.
const HANDLED_COMBINER_OF: &str = "RF_FN u32 rf_handled_combiner_of(u32 kind)";
/// In the text of a type that is kept off the warp path.
const NO_HOT_PATH: &str = "static constexpr bool NO_HOT_PATH = true;\n";
/// The largest state that a lane keeps in registers, beside a predicted one.
const PREDICTED_STATE_BYTES_MAX: u32 = 128;

/// Bytes before the state in a record.
pub const RECORD_HEADER_BYTES: u32 = 16;
/// Bytes behind the state in a record of a type that draws, or of a set that counts restarts.
pub const RECORD_KEEP_BYTES: u32 = 16;
/// Records are counted in units of so many bytes.
pub const RECORD_UNIT_BYTES: u32 = 32;
/// Units that a device can number: from here on it is not a record but why there is none (`NO_RECORD` in `device/shared.cuh`).
pub(crate) const RECORD_UNITS_MAX: u32 = 0xffff_ff00;
/// The most memory that a device can have for records, 8 KiB less than 128 GiB.
pub const ARENA_BYTES_MAX: u64 = RECORD_UNITS_MAX as u64 * RECORD_UNIT_BYTES as u64;

/// How long the records of a set are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// In units.
    pub units: u32,
    /// Whether there is a [`RECORD_KEEP_BYTES`] behind the state.
    pub keeps: bool,
}

impl Record {
    /// Units of a hashed shard with so many places: their records and two more, a head of one unit, and 8 bytes for each place
    /// (`device/keys.cuh`).
    #[must_use]
    pub const fn units_of_table(&self, places: u32) -> u64 {
        let places = places as u64;
        self.units as u64 * (places + 2) + 1 + places / 4
    }
}

impl DeviceType {
    /// The tag of the set that is named like this type.
    #[must_use]
    pub fn tag(&self) -> u32 {
        fnv1a32(self.name.as_bytes())
    }

    /// Units of an actor's record in a set that counts no restarts.
    #[must_use]
    pub fn record_units(&self) -> u32 {
        self.record(false).units
    }

    /// The records of a set of this type, which counts restarts or does not.
    #[must_use]
    pub fn record(&self, counts_restarts: bool) -> Record {
        let keeps = self.draws || counts_restarts;
        let bytes = RECORD_HEADER_BYTES + self.state_bytes + if keeps { RECORD_KEEP_BYTES } else { 0 };
        Record { units: bytes.div_ceil(RECORD_UNIT_BYTES), keeps }
    }

    /// Whether a warp takes an actor with many messages in a batch (`device/hot.cuh`).
    pub(crate) fn runs_together(&self) -> bool {
        (self.predicts() || self.folds()) && !self.is_wide() && !self.has(NO_HOT_PATH.trim_end())
    }

    /// Whether such a warp runs handlers side by side (`device/predict.cuh`).
    fn predicts(&self) -> bool {
        self.state_bytes <= PREDICTED_STATE_BYTES_MAX && self.message_slots() == 1
    }

    /// Whether it merges messages first (`device/fold.cuh`).
    fn folds(&self) -> bool {
        self.has(HANDLED_COMBINER_OF)
    }

    /// Leaves each actor to a single thread, however many messages it gets.
    #[must_use]
    pub fn without_hot_path(mut self) -> Self {
        self.text.push_str(NO_HOT_PATH);
        self
    }

    /// Whether the type reads shared tables, as its text declares.
    pub(crate) fn reads_tables(&self) -> bool {
        self.has("constexpr u32 TABLES = ")
    }

    /// How many it reads.
    pub(crate) fn table_slots(&self) -> u32 {
        self.declared("TABLES").unwrap_or(0)
    }

    /// Lets the kernel merge the messages of these kinds that the type sends (`device/combine.cuh`).
    #[must_use]
    pub fn with_combiners(self, combiners: &[(u16, Combiner)]) -> Self {
        self.with_lookup(COMBINER_OF, combiners)
    }

    /// Lets the kernel merge the messages of these kinds that a hot actor of the type gets (`device/fold.cuh`).
    #[must_use]
    pub fn with_handled_combiners(self, combiners: &[(u16, Combiner)]) -> Self {
        self.with_lookup(HANDLED_COMBINER_OF, combiners)
    }

    fn with_lookup(mut self, function: &str, combiners: &[(u16, Combiner)]) -> Self {
        if !combiners.is_empty() {
            let _ = write!(self.text, "{function} {{\n    return ");
            for (kind, combiner) in combiners {
                let _ = write!(self.text, "kind == {kind} ? {:#x}u : ", combiner.bits());
            }
            self.text.push_str("0;\n}\n");
        }
        self
    }

    /// Whether the type sends messages that merge.
    pub(crate) fn combines(&self) -> bool {
        self.has(COMBINER_OF)
    }

    /// The rest of the line behind a piece of code. A `#line` directive does not count: an author chooses its file name, and no other
    /// name can hold a space or punctuation.
    fn code_after(&self, code: &str) -> Option<&str> {
        self.text.match_indices(code).find_map(|(at, _)| {
            let line = self.text[..at].rsplit('\n').next()?;
            (!line.starts_with("#line ")).then(|| self.text[at + code.len()..].lines().next().unwrap_or_default())
        })
    }

    fn has(&self, code: &str) -> bool {
        self.code_after(code).is_some()
    }

    /// The value of a constant of the text, which is in decimal.
    fn declared(&self, name: &str) -> Option<u32> {
        let rest = self.code_after(&format!("constexpr u32 {name} = "))?;
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    }

    /// Slots of the longest message that the type handles or sends, bulk messages aside.
    pub(crate) fn message_slots(&self) -> u32 {
        self.declared("MESSAGE_SLOTS").unwrap_or(1)
    }

    /// Whether its width is `warp` or `block`.
    #[must_use]
    pub fn is_wide(&self) -> bool {
        self.has("constexpr u32 WIDTH = WIDTH_")
    }

    /// The stack that buffers the sends of one invocation: an `Outgoing` for each, and the rest of a long message (`device/ctx.cuh`).
    #[must_use]
    pub fn send_buffer_bytes(&self) -> u32 {
        const OUTGOING_BYTES: u32 = 128;
        self.max_sends * (OUTGOING_BYTES + (self.message_slots() - 1) * PAYLOAD_BYTES_MAX as u32)
    }

    /// Whether a batch of its handlers can take seconds, so that each invocation shows progress (`device/progress.cuh`).
    #[must_use]
    pub fn may_run_long(&self) -> bool {
        self.is_wide() || self.declared("LONG_HANDLERS").is_some()
    }

    pub(crate) fn scratch_bytes(&self) -> u32 {
        self.declared("SCRATCH_BYTES").unwrap_or(0)
    }

    /// The largest bulk message that it handles, or 0.
    pub(crate) fn bulk_in_bytes(&self) -> u32 {
        self.declared("BULK_IN_BYTES").unwrap_or(0)
    }

    /// The largest bulk message that it sends, or 0.
    pub(crate) fn bulk_out_bytes(&self) -> u32 {
        self.declared("BULK_OUT_BYTES").unwrap_or(0)
    }

    pub(crate) fn has_bulk(&self) -> bool {
        self.bulk_in_bytes().max(self.bulk_out_bytes()) != 0
    }

    /// Whether one of its messages has several slots.
    pub(crate) fn has_long_messages(&self) -> bool {
        self.message_slots() > 1 || self.has_bulk()
    }

    /// Slots that one handler may send, a broadcast counted once.
    pub(crate) fn send_slots(&self) -> u32 {
        let longest = self.message_slots().max(slots_for(self.bulk_out_bytes() as usize) as u32);
        // Beside the bytes of bulk messages, each send has a head and a last part, or is a long message.
        let most = (BULK_SENT_BYTES_MAX / PAYLOAD_BYTES_MAX) as u32 + self.max_sends * (MESSAGE_SLOTS_MAX as u32 + 1);
        (self.max_sends * longest).min(most)
    }

    /// Whether the text may call `Ctx::broadcast`.
    pub(crate) fn may_broadcast(&self) -> bool {
        self.has(".broadcast(") || self.has(".broadcast<")
    }

    /// Whether the text may call `Ctx::after`. A false positive only reserves timer slots that stay unused.
    pub(crate) fn may_set_timers(&self) -> bool {
        self.has("after(") || self.has("after<")
    }

    /// The namespace of the type at `index` of a build.
    #[must_use]
    pub fn namespace(index: usize) -> String {
        format!("type_{index}")
    }

    /// The text inside its namespace `type_INDEX`, and in it the struct `Type` by which the kernel calls it.
    #[must_use]
    pub fn source(&self, index: usize) -> String {
        let mut text = String::new();
        self.emit(&mut text, index);
        text
    }

    /// The text inside its namespace, and the struct by which the kernel calls it.
    pub(crate) fn emit(&self, out: &mut String, index: usize) {
        let namespace = Self::namespace(index);
        let _ = writeln!(
            out,
            "// {}\nnamespace {namespace} {{\nstatic constexpr u32 OWN_TAG = {:#x}u;",
            self.name.escape_debug(),
            self.tag()
        );
        for kind in &self.kinds {
            let _ = writeln!(out, "static constexpr u16 KIND_{} = {};", kind.name, kind.number());
        }
        out.push_str(&self.text);
        let combiner = if self.combines() {
            "static constexpr bool COMBINES = true;\n    RF_FN static u32 combiner_of(u32 kind) { return rf_combiner_of(kind); }"
        } else {
            "static constexpr bool COMBINES = false;"
        };
        let hot = format!(
            "static constexpr bool DRAWS = {}, PREDICTS = {}, FOLDS = {};\n    RF_FN static u32 handled_combiner_of(u32 kind) {{ return {}; }}",
            self.draws,
            self.predicts(),
            self.folds(),
            if self.folds() { "rf_handled_combiner_of(kind)" } else { "0" }
        );
        let (context, init) = if self.is_wide() {
            let context =
                format!("static constexpr u32 BULK_IN_BYTES = {};\n    typedef WideCtx", self.bulk_in_bytes());
            (context, "memset(&state, 0, sizeof(state))".to_owned())
        } else {
            ("typedef Ctx".to_owned(), format!("{namespace}::init(state)"))
        };
        let _ = writeln!(
            out,
            "struct Type {{\n    typedef {namespace}::State State;\n    static constexpr u32 MAX_SENDS = {namespace}::MAX_SENDS;\n    \
             static constexpr u32 SLOTS = {}, TABLE_SLOTS = {};\n    static constexpr bool BROADCASTS = {}, MAY_RUN_LONG = {};\n    {context}<MAX_SENDS, SLOTS> Context;\n    \
             {combiner}\n    {hot}\n    \
             RF_FN static void init(State &state) {{ {init}; }}\n    RF_FN static u32 handle(State &state, const Envelope \
             &message, Context &ctx) {{\n        return {namespace}::handle(state, message, ctx);\n    }}\n}};\nstatic_assert(\
             sizeof(State) == {} && MAX_SENDS == {}, \"descriptor and text agree\");\n}} // namespace {namespace}\n",
            self.message_slots(),
            self.table_slots(),
            self.may_broadcast(),
            self.may_run_long(),
            self.state_bytes,
            self.max_sends
        );
    }
}

impl From<DeviceCode> for DeviceType {
    /// What was made from the Rust text of a type. It names no kinds but by their numbers.
    fn from(code: DeviceCode) -> Self {
        let DeviceCode { name, state_bytes, max_sends, draws, text } = code;
        Self { name, state_bytes, layout_hash: 0, max_sends, draws, kinds: Vec::new(), text }
    }
}

fn shipped_type(name: &str, state_bytes: u32, max_sends: u32, kinds: &[&'static str], text: &str) -> DeviceType {
    let kinds = kinds.iter().map(|&name| Kind { name }).collect();
    DeviceType { name: name.into(), state_bytes, layout_hash: 0, max_sends, draws: false, kinds, text: text.into() }
}

/// The types whose device code is written by hand.
#[must_use]
pub fn shipped() -> Vec<DeviceType> {
    vec![
        shipped_type("echo", 16, 1, &["Ping", "Pong"], include_str!("../device/types/echo.cuh")),
        shipped_type("counter", 16, 1, &["Add", "Read", "Count"], include_str!("../device/types/counter.cuh")),
        shipped_type("hop", 64, 1, &["Step", "HopsAsked", "Hops"], include_str!("../device/types/hop.cuh")),
    ]
}

/// Types that only benches and tests use.
#[must_use]
pub fn bench_types() -> Vec<DeviceType> {
    vec![
        shipped_type("hotspot", 48, 1, &["Hop"], include_str!("../device/types/hotspot.cuh")),
        shipped_type("relay", 48, 4, &["Start", "Token"], include_str!("../device/types/relay.cuh")),
    ]
}

/// The shipped type, or that of a bench, of this name.
#[must_use]
pub fn by_name(name: &str) -> Option<DeviceType> {
    shipped().into_iter().chain(bench_types()).find(|ty| ty.name == name)
}
