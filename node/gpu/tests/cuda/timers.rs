//! The timers of a GPU.

use super::*;

#[test]
#[ignore = "needs a GPU"]
fn timers_of_a_gpu_keep_time_order_and_their_bound_and_a_full_spill_overflows() {
    let types = [alarm()];
    let small = |geometry| Geometry { spill_slots: 1024, egress_slots: 64, timer_slots: 87, ..geometry };
    let set_all = |delay_ms: u32| {
        let mut device = start_with(small, &types);
        lease(&mut device, 600_000);
        await_status(&mut device, |status| *status == Status::Unfenced);
        // A shard for each worker, ten actors in each.
        let workers = device.workers();
        let count = u64::from(workers) * 10;
        deploy_of(
            &mut device,
            &types,
            ALARMS,
            "alarm",
            KeySpace::Dense { count },
            workers,
            0,
            RestartMode::Stop,
            |_| (),
        );

        // Four at once of one delay, and four of a shorter one set later: numbers say in which order they must come.
        let (delay, began) = (Duration::from_millis(delay_ms.into()), Instant::now());
        push_all(&mut device, &Vec::from_iter((0..count).map(|actor| set_timers(actor, 3 * delay_ms, 4, 5))));
        push_all(&mut device, &Vec::from_iter((0..count).map(|actor| set_timers(actor, delay_ms, 4, 1))));
        let pending = await_total(&device, |total| total.handled >= 2 * count);
        (began.elapsed() < delay / 2).then_some((device, pending, began + 3 * delay))
    };
    // All must be set before the first is due. A machine that is too slow for that gets longer delays.
    let (mut device, pending, due) = [40, 200, 1000, 15_000].into_iter().find_map(set_all).expect("set in time");
    let workers = device.workers();
    let count = u64::from(workers) * 10;
    assert_eq!(
        (pending.timers_now, pending.in_flight(), pending.resting()),
        (8 * count, 8 * i128::from(count), 8 * i128::from(count))
    );
    await_total(&device, |total| total.timers_now == 0 && total.handled == 10 * count);
    assert!(Instant::now() >= due, "timers fired early");
    let asks: Vec<Envelope> =
        (0..count).map(|actor| message(actor as u32 + 1, ALARMS, actor, kind("Asked"), Flags::ASK, &[])).collect();
    for some in asks.chunks(500) {
        push_all(&mut device, some);
        for answer in egress(&mut device, some.len()) {
            assert_eq!(answer.payload[..16], [8_u64.to_le_bytes(), 0_u64.to_le_bytes()].concat(), "{answer:?}");
        }
    }

    // An actor that has stopped hears no timer of its former life.
    push_all(&mut device, &[set_timers(7, 10, 3, 1), message(0, ALARMS, 7, kind("Done"), Flags::NONE, &[])]);
    let total = await_total(&device, |total| dead(total, DeadReason::ActorGone) == 3 && total.timers_now == 0);
    assert_eq!((total.in_flight(), total.resting()), (0, 0), "{total:?}");

    // Worker 0 holds 96 timers: its fixed slots, and one for each of its nine actors.
    let full: Vec<Envelope> = (0..25).map(|n| set_timers(n % 5, 3_600_000, 4, 9)).collect();
    push_all(&mut device, &full);
    assert!(matches!(egress(&mut device, 1)[0].as_verdict(), Some((Verdict::HandlerFailed, _))));
    await_status(&mut device, |status| matches!(status, Status::ActorFailed { fault: 8, .. }));
    await_total(&device, |total| total.timers_now == 96 && total.failures == 1);

    // Nobody takes what actors of worker 1 send to another node: ring and spill fill, and the rest overflows.
    let last = ShardId::new(ALARMS, ShardIndex(workers - 1));
    device.submit(Control::Route { shard: last, target: RouteTarget::Egress }).expect("room");
    device.submit(Control::RouteCommit { version: 100 }).expect("no commit is under way");
    await_status(&mut device, |status| *status == Status::RouteFlushed { version: 100 });
    let relay = |n: u64| {
        let body = [(10 + n % 10).to_le_bytes(), (count - 1).to_le_bytes()].concat();
        message(0, ALARMS, 20 + n % 10, kind("Relay"), Flags::NONE, &body)
    };
    push_all(&mut device, &(0..2000).map(relay).collect::<Vec<_>>());
    await_total(&device, |total| total.spill_now == 2000 - 64 && total.ring_out == total.ring_in);
    // Answers to clients queue behind it.
    let ask = |n| message(n, ALARMS, 10, kind("Asked"), Flags::ASK, &[]);
    push_all(&mut device, &(1..=50).map(ask).collect::<Vec<_>>());
    let kinds: Vec<u16> = egress(&mut device, 2050).iter().map(|envelope| envelope.kind).collect();
    let count_of = |name| kinds.iter().filter(|it| **it == kind(name)).count();
    assert_eq!((count_of("Ring"), count_of("Rung")), (2000, 50));
    let total = await_total(&device, |total| total.in_flight() == 96);
    assert_eq!((total.resting(), total.refused, dead(&total, DeadReason::Overloaded)), (96, 0, 0), "{total:?}");
}
