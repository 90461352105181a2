//! What a kernel needs for its wide types (`device/wide_rounds.cuh`), and who may run their loops.

use std::fmt::Write;

use ringfleet_abi::limits::{BULK_SENT_BYTES_MAX, MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};

use crate::device_type::DeviceType;

/// Messages of the batch whose shared memory a kernel with wide types uses for its loops.
pub(crate) const DISPLACED_MESSAGES: u32 = 144;
/// Blocks of a thread-block cluster. The multiprocessors of a GPU come in pairs, so larger clusters would leave some unused.
pub const CLUSTER_BLOCKS: u32 = 2;

/// The farthest that the chunks of a parallel loop travel from their owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reach {
    /// To the warps of its block.
    Block = 0,
    /// To the blocks of its cluster, in a kernel with clusters.
    Cluster = 1,
    /// To any worker of its GPU.
    Grid = 2,
}

/// The sizes of a kernel's memory for each invocation, by the name of their option. Nothing without a wide type.
pub(crate) fn options(types: &[DeviceType]) -> Vec<(&'static str, u32)> {
    if !types.iter().any(DeviceType::is_wide) {
        return Vec::new();
    }
    let most = |bytes: fn(&DeviceType) -> u32| types.iter().map(bytes).max().unwrap_or(0);
    let payload = most(DeviceType::bulk_in_bytes).max(MESSAGE_BYTES_MAX as u32);
    // Each send is padded to 16 bytes.
    let outbox = most(|ty| (ty.max_sends * ty.bulk_out_bytes()).min(BULK_SENT_BYTES_MAX as u32) + ty.max_sends * 16);
    vec![
        ("WIDE", 1),
        ("BULK", types.iter().any(DeviceType::has_bulk).into()),
        ("WIDE_SCRATCH_BYTES", most(DeviceType::scratch_bytes)),
        ("WIDE_PAYLOAD_BYTES", payload.next_multiple_of(PAYLOAD_BYTES_MAX as u32)),
        ("WIDE_OUTBOX_BYTES", outbox),
    ]
}

/// Appends the switches that call the wide types.
pub(crate) fn emit_switches(text: &mut String, types: &[DeviceType]) {
    let (mut facts, mut handlers, mut pieces) = (String::new(), String::new(), String::new());
    for (index, _) in types.iter().enumerate().filter(|(_, ty)| ty.is_wide()) {
        let namespace = DeviceType::namespace(index);
        let case = format!("    if (type_index == {index})");
        let _ = writeln!(facts, "{case} return {{{namespace}::WIDTH, {namespace}::SCRATCH_BYTES}};");
        let _ =
            writeln!(handlers, "{case} run_actor<{namespace}::Type>(p, s, me, j, true, set_index, set, tally, &seat);");
        let _ = writeln!(pieces, "{case} run_piece_among({namespace}::Loops{{}}, id, piece);");
    }
    if !facts.is_empty() {
        let _ = write!(
            text,
            "RF_FN WideFacts wide_facts_of(u32 type_index) {{\n{facts}    return {{}};\n}}\n\
             RF_FN void dispatch_wide(const Params &p, Shared &s, u32 me, u32 j, u32 set_index, const SetEntry &set, Tally &tally, Seat &seat) {{\n    \
             const u32 type_index = set.type_index;\n{handlers}}}\n\
             RF_FN void dispatch_piece(u32 type_index, u32 id, Piece piece) {{\n{pieces}}}\n"
        );
    }
}
