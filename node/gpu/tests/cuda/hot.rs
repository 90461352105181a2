//! Actors that get many messages at once.

use super::*;

/// Each hub tells its spokes numbers, one for each message that it gets.
pub fn wheel() -> [DeviceType; 2] {
    let spoke = hand_written("spoke", 32, 1, &["Mark", "Asked", "Marked"], SPOKE);
    let text = format!("static constexpr u32 SPOKES = {};{HUB}", spoke.tag());
    [hand_written("hub", 32, 1, &["Through", "Break", "Mark"], &text), spoke]
}

const HUB: &str = r"
static constexpr u32 MAX_SENDS = 1;
struct Through { u64 to; };
struct Mark { u64 number; };
struct State { u64 sent; u64 padding[3]; };
RF_FN void init(State &state) { state.sent = state.padding[0] = state.padding[1] = state.padding[2] = 0; }
RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind == KIND_Break) return ctx.fail(1);
    if (message.kind != KIND_Through) return FAULT_BAD_MESSAGE;
    ctx.tell(SPOKES, body_of<Through>(message).to, KIND_Mark, Mark{++state.sent});
    return FAULT_NONE;
}
";

const SPOKE: &str = r"
static constexpr u32 MAX_SENDS = 1;
struct Mark { u64 number; };
struct Marked { u64 marks; u64 errors; };
struct State { u64 marks; u64 errors; u64 last; u64 padding; };
RF_FN void init(State &state) { state.marks = state.errors = state.last = state.padding = 0; }
RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind == KIND_Mark) {
        const u64 number = body_of<Mark>(message).number;
        state.errors += number != state.last + 2;
        state.last = number;
        state.marks++;
    } else if (message.kind == KIND_Asked) {
        ctx.reply(KIND_Marked, Marked{state.marks, state.errors});
    } else {
        return FAULT_BAD_MESSAGE;
    }
    return FAULT_NONE;
}
";

/// C3, also where many messages for one actor are in one batch and what they make it send gets its places together.
#[test]
#[ignore = "needs a GPU"]
fn what_a_hot_actor_sends_keeps_its_order_and_its_failure_comes_last() {
    const HUBS: u64 = 32;
    let each = emulated::sized(10_000, 300);
    let (hubs, spokes) = (SetId(8), SetId(6));
    let types = wheel();
    let mut device = start_with(|geometry| Geometry { spill_slots: 8192, ..geometry }, &types);
    lease(&mut device, 60_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    let (count, shards) = (2 * HUBS, 2 * HUBS as u16);
    deploy_of(&mut device, &types, spokes, "spoke", KeySpace::Dense { count }, shards, 0, RestartMode::Stop, |_| ());
    let restart = RestartMode::Escalate { parent: tag(&types, "spoke") };
    deploy_of(&mut device, &types, hubs, "hub", KeySpace::Dense { count }, shards, 0, restart, |_| ());

    // Half of what a hub sends goes to the spoke of its own key, which fails with it; the other spoke gets every second number. One
    // message is an ask, which the hub does not answer.
    for hub in 0..HUBS {
        let through = |n: u64| {
            let to = hub + n % 2 * HUBS;
            let (number, flags) = if n == each / 2 { (1, Flags::ASK) } else { (0, Flags::NONE) };
            message(number, hubs, hub, kind("Through"), flags, &to.to_le_bytes())
        };
        let mut all: Vec<Envelope> = (0..each).map(through).collect();
        all.push(message(0, hubs, hub, kind("Break"), Flags::NONE, &[]));
        push_all(&mut device, &all);
    }
    let handled = HUBS * each * 2;
    let total = await_total(&device, |total| total.handled + total.dead_total() >= handled + 2 * HUBS);
    assert_eq!((total.handled, dead(&total, DeadReason::HandlerFailed)), (handled + HUBS, HUBS), "{total:?}");
    assert_eq!((total.dead_total(), total.escalations), (HUBS, HUBS), "C3: a number behind the failure: {total:?}");
    let asks: Vec<Envelope> =
        (0..count).map(|spoke| message(spoke as u32 + 1, spokes, spoke, kind("Asked"), Flags::ASK, &[])).collect();
    push_all(&mut device, &asks);
    for answer in egress(&mut device, asks.len() + 2 * HUBS as usize) {
        if answer.from_set == hubs.0 {
            let (verdict, body) = answer.as_verdict().expect("a verdict");
            assert_eq!(verdict, if body.kind == kind("Break") { Verdict::HandlerFailed } else { Verdict::NoReply });
        } else if answer.from_key < HUBS {
            assert!(matches!(answer.as_verdict(), Some((Verdict::ActorFailed, _))), "{answer:?}");
        } else {
            assert_eq!(answer.payload[..16], [(each / 2).to_le_bytes(), 0_u64.to_le_bytes()].concat(), "{answer:?}");
        }
    }
}
