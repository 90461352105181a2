use super::*;
use ringfleet_abi::ShardIndex;
use ringfleet_abi::limits::SETS_MAX;

const SET: SetId = SetId(3);
const RECORDS: [Record; 2] = [Record { units: 3, keeps: false }, Record { units: 4, keeps: true }];

fn shard(index: u16) -> ShardId {
    ShardId::new(SET, ShardIndex(index))
}

fn tables() -> Tables {
    let mut tables = Tables::new(4, vec![RECORDS], 64, 1000);
    tables.load(&[0]);
    let add = Control::AddSet {
        set: SET,
        tag: 77,
        type_index: Some(0),
        keys: KeySpace::Dense { count: 100 },
        shards: 10,
        actors_per_shard: 0,
        restart: RestartMode::Stop,
    };
    tables.submit(add).expect("room");
    assert_eq!(tables.take_changes().map(|(writes, _)| writes.len()), Some(4), "two route tables, the set, the tags");
    tables
}

#[test]
fn an_assignment_is_reported_when_its_worker_has_adopted_it() {
    let mut tables = tables();
    let (epoch, worker) = (Epoch(1), WorkerIndex(2));
    tables.submit(Control::Assign { shard: shard(4), epoch, worker }).expect("room");
    let (writes, version) = tables.take_changes().expect("a change");
    assert!(
        matches!(&writes[..], [TableWrite::NoActors(4, 1), TableWrite::Shards(4, entries)] if entries[0].capacity == 10 && entries[0].worker == 2)
    );
    assert_eq!(tables.poll(|_| version - 2, |_| 0), None);
    let only = |worker: WorkerIndex| if worker.0 == 2 { version } else { 0 };
    assert_eq!(tables.poll(only, |_| 0), Some(Status::Assigned { shard: shard(4), epoch, worker }));
    let envelope = Envelope { to_set: SET.0, to_key: 41, ..Envelope::default() };
    assert_eq!(tables.worker_of(&envelope), worker);
}

#[test]
fn actors_are_counted_by_set_where_their_shards_are() {
    let mut tables = tables();
    let add = Control::AddSet {
        set: SetId(5),
        tag: 78,
        type_index: Some(0),
        keys: KeySpace::Hashed,
        shards: 3,
        actors_per_shard: 2,
        restart: RestartMode::Stop,
    };
    tables.submit(add).expect("room");
    let live: Vec<u32> = (0..64).map(|index| 1 << index.min(20)).collect();
    assert_eq!(tables.actors_by_set(&live), BTreeMap::new());
    let (epoch, worker) = (Epoch(1), WorkerIndex(1));
    for index in [4, 2, 3, 7] {
        tables.submit(Control::Assign { shard: shard(index), epoch, worker }).expect("room");
    }
    let other = ShardId::new(SetId(5), ShardIndex(1));
    tables.submit(Control::Assign { shard: other, epoch, worker }).expect("room");
    let (writes, _) = tables.take_changes().expect("a change");
    let begun: Vec<_> = writes
        .iter()
        .filter_map(|write| if let TableWrite::NoActors(first, count) = write { Some((*first, *count)) } else { None })
        .collect();
    assert_eq!(begun, [(2, 3), (7, 1), (11, 1)], "the counts of a residence begin at 0");
    let of = |tables: &Tables| {
        tables.actors_by_set(&live).into_iter().map(|(set, count)| (set.0, count)).collect::<Vec<_>>()
    };
    assert_eq!(of(&tables), [(3, 4 + 8 + 16 + 128), (5, 1 << 11)]);
    // One that leaves counts until it is gone.
    tables.submit(Control::Release { shard: other, epoch }).expect("room");
    assert_eq!(of(&tables).len(), 2);
    while tables.poll(|_| u32::MAX >> 2, |_| 0).is_some() {}
    assert_eq!(of(&tables), [(3, 4 + 8 + 16 + 128)]);
    assert_eq!(tables.take_changes().map(|(writes, _)| writes.len()), Some(2), "told once, with the end of its growth");
}

#[test]
fn a_released_shard_gives_its_memory_back_and_never_returns_at_an_old_epoch() {
    let mut tables = tables();
    for round in 1..100 {
        let (epoch, worker) = (Epoch(round), WorkerIndex(1));
        for index in 0..10 {
            tables.submit(Control::Assign { shard: shard(index), epoch, worker }).expect("room");
        }
        for index in 0..10 {
            assert!(matches!(tables.poll(|_| u32::MAX >> 2, |_| 0), Some(Status::Assigned { .. })), "{index}");
            tables.submit(Control::Release { shard: shard(index), epoch }).expect("room");
        }
        for _ in 0..10 {
            assert!(matches!(tables.poll(|_| u32::MAX >> 2, |_| 0), Some(Status::Released { .. })));
        }
        tables.submit(Control::Assign { shard: shard(0), epoch, worker }).expect("room");
        assert_eq!(tables.poll(|_| 0, |_| 0), Some(Status::AssignFailed { shard: shard(0), epoch }));
    }
}

#[test]
fn a_commit_changes_the_table_and_the_next_one_waits_for_every_marker() {
    let mut tables = tables();
    let target = RouteTarget::Worker(WorkerIndex(3));
    tables.submit(Control::Route { shard: shard(1), target }).expect("room");
    tables.submit(Control::RouteCommit { version: 9 }).expect("the first");
    let (writes, version) = tables.take_changes().expect("a change");
    assert!(matches!(&writes[..], [TableWrite::Routes(1, routes)] if routes[1] == 3 && routes[2] == TARGET_NONE));
    assert_eq!(tables.submit(Control::RouteCommit { version: 10 }), Err(Full));
    assert_eq!(tables.poll(|_| version, |worker| if worker.0 == 0 { 0 } else { version }), None);
    assert_eq!(tables.poll(|_| version, |_| version), Some(Status::RouteFlushed { version: 9 }));
    tables.submit(Control::RouteCommit { version: 10 }).expect("flushed");
    assert_eq!(tables.take_changes().expect("a change").1 & 1, 0);
}

/// The commit after a hold may have to wait for the room that only the hold's end makes.
#[test]
fn a_hold_ends_in_the_table_in_use_while_its_commit_is_under_way() {
    let mut tables = tables();
    for index in 1..3 {
        tables.submit(Control::Route { shard: shard(index), target: RouteTarget::Hold }).expect("room");
    }
    tables.submit(Control::RouteCommit { version: 1 }).expect("the first");
    let (writes, held) = tables.take_changes().expect("a change");
    let is_held = |routes: &[u16]| routes[1..3] == [TARGET_HOLD; 2] && routes.last() == Some(&TARGET_HOLD);
    assert!(matches!(&writes[..], [TableWrite::Routes(1, routes)] if is_held(routes)));

    tables.submit(Control::Route { shard: shard(1), target: RouteTarget::Egress }).expect("room");
    assert_eq!(tables.submit(Control::RouteCommit { version: 2 }), Err(Full));
    let (writes, ended) = tables.take_changes().expect("a change");
    assert!(ended > held && (ended ^ held) & 1 == 0, "the same table, to be learned again");
    let is_over = |routes: &[u16]| routes[1..3] == [TARGET_HOLD; 2] && routes.last() == Some(&TARGET_EGRESS);
    assert!(matches!(&writes[..], [TableWrite::Routes(1, routes)] if is_over(routes)), "C3: {writes:?}");

    assert_eq!(tables.poll(|_| ended, |_| ended), Some(Status::RouteFlushed { version: 1 }));
    tables.submit(Control::Route { shard: shard(4), target: RouteTarget::Hold }).expect("room");
    tables.submit(Control::RouteCommit { version: 2 }).expect("flushed");
    let (writes, _) = tables.take_changes().expect("a change");
    let wanted = |routes: &[u16]| {
        routes[1..5] == [TARGET_EGRESS, TARGET_EGRESS, TARGET_NONE, TARGET_HOLD] && routes.last() == Some(&TARGET_HOLD)
    };
    assert!(matches!(&writes[..], [TableWrite::Routes(0, routes)] if wanted(routes)), "{writes:?}");
}

/// Regression: the next set got the places of a removed one, and by its old routes first messages went to the host and were
/// overtaken there. Also, a device knew no set whose id was above 1,023.
#[test]
fn the_routes_of_a_removed_set_are_gone_from_the_table_in_use() {
    let (last, (worker, epoch)) = (SetId(SETS_MAX), (WorkerIndex(0), Epoch(1)));
    let mut tables = Tables::new(1, vec![RECORDS], 64, 1000);
    tables.load(&[0]);
    let add = |set: SetId| Control::AddSet {
        set,
        tag: u32::from(set.0),
        type_index: Some(0),
        keys: KeySpace::Dense { count: 4 },
        shards: 2,
        actors_per_shard: 0,
        restart: RestartMode::Stop,
    };
    tables.submit(add(SetId(1))).expect("room");
    tables
        .submit(Control::Route { shard: ShardId::new(SetId(1), ShardIndex(1)), target: RouteTarget::Egress })
        .expect("room");
    tables.submit(Control::RouteCommit { version: 1 }).expect("the first");
    let (_, version) = tables.take_changes().expect("a change");
    assert_eq!(tables.poll(|_| version, |_| version), Some(Status::RouteFlushed { version: 1 }));
    tables.submit(Control::RemoveSet { set: SetId(1) }).expect("nothing is under way");
    tables.submit(add(last)).expect("room");
    let (writes, version) = tables.take_changes().expect("a change");
    let routes = writes.iter().find_map(|write| match write {
        TableWrite::Routes(table, routes) if *table == version & 1 => Some(&routes[..2]),
        _ => None,
    });
    assert_eq!(routes, Some(&[TARGET_NONE; 2][..]), "C3");
    tables.submit(Control::Assign { shard: ShardId::new(last, ShardIndex(0)), epoch, worker }).expect("room");
    assert!(matches!(tables.poll(|_| u32::MAX >> 2, |_| 0), Some(Status::Assigned { .. })));
}

/// Regression: without the removed tag those behind it were moved up while workers looked for them, and messages to sets that were
/// there ended as `no_such_set`.
#[test]
fn the_tags_of_other_sets_stay_where_they_are_when_one_is_removed() {
    let mut tables = Tables::new(1, vec![RECORDS], 64, 1000);
    let mut writes = |control| {
        tables.submit(control).expect("room");
        let (writes, _) = tables.take_changes().expect("a change");
        let tags = writes.into_iter().filter_map(|write| match write {
            TableWrite::Tag(place, entry) => Some((place, entry as u32, entry >> 32)),
            _ => None,
        });
        tags.collect::<Vec<_>>()
    };
    let slots = ringfleet_kernels::geometry::TAG_SLOTS as u32;
    let add = |id: u16| Control::AddSet {
        set: SetId(id),
        tag: 5 + u32::from(id) * slots,
        type_index: Some(0),
        keys: KeySpace::Hashed,
        shards: 1,
        actors_per_shard: 2,
        restart: RestartMode::Stop,
    };
    for id in 1..4 {
        assert_eq!(writes(add(id)), [(4 + usize::from(id), 5 + u32::from(id) * slots, u64::from(id))]);
    }
    assert_eq!(writes(Control::RemoveSet { set: SetId(2) }), [(6, 0, 2)], "not free: others come behind it");
    assert_eq!(writes(add(4)), [(6, 5 + 4 * slots, 4)]);
}

#[test]
fn a_set_without_a_place_holds_nothing_up_and_its_shards_are_not_assigned() {
    let mut tables = Tables::new(1, vec![RECORDS], 64, 1000);
    tables.load(&[0]);
    let add = |tables: &mut Tables, id: u16, shards: u16| {
        let (keys, restart) = (KeySpace::Dense { count: 4 }, RestartMode::Stop);
        let (set, tag, type_index) = (SetId(id), u32::from(id), Some(0));
        let taken = tables.submit(Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard: 0, restart });
        assert_eq!(taken, Ok(()), "set {id}");
        let (shard, worker) = (ShardId::new(set, ShardIndex(0)), WorkerIndex(0));
        tables.submit(Control::Assign { shard, epoch: Epoch(1), worker }).expect("room");
        tables.poll(|_| u32::MAX >> 2, |_| 0)
    };
    let assigned = |id| matches!(id, Some(Status::Assigned { .. }));
    assert!(assigned(add(&mut tables, 1, 40)));
    assert!(!assigned(add(&mut tables, 2, 40)), "there are routes for 64 shards");
    for id in 3..40 {
        assert_eq!(assigned(add(&mut tables, id, 1)), id < 3 + 24, "set {id}");
    }
    let release = Control::Release { shard: ShardId::new(SetId(1), ShardIndex(0)), epoch: Epoch(1) };
    tables.submit(release).expect("nothing is held up");
}

#[test]
fn a_worker_owns_shards_of_a_limited_number_of_sets_and_the_device_knows_all() {
    let mut tables = Tables::new(2, vec![RECORDS], 2048, 10_000);
    tables.load(&[0]);
    let (keys, restart, epoch) = (KeySpace::Dense { count: 2 }, RestartMode::Stop, Epoch(1));
    for tag in 1..=SETS_PER_DEVICE_MAX {
        let (set, type_index) = (SetId(tag as u16), Some(0));
        let add = Control::AddSet { set, tag, type_index, keys, shards: 2, actors_per_shard: 0, restart };
        tables.submit(add).expect("room");
    }
    assert_eq!((tables.set_slots().count(), tables.routes_end()), (512, 1024));
    let shard = |set: u16, index| ShardId::new(SetId(set), ShardIndex(index));
    let mut answer = |control| {
        tables.submit(control).expect("room");
        tables.poll(|_| u32::MAX >> 2, |_| 0).expect("an answer")
    };
    let assign = |shard, worker| Control::Assign { shard, epoch, worker: WorkerIndex(worker) };
    for set in 401..=448 {
        assert!(matches!(answer(assign(shard(set, 0), 0)), Status::Assigned { .. }), "set {set}");
    }
    assert!(matches!(answer(assign(shard(512, 0), 0)), Status::AssignFailed { .. }), "a 49th set");
    assert!(matches!(answer(assign(shard(401, 1), 0)), Status::Assigned { .. }), "one of the 48");
    assert!(matches!(answer(assign(shard(512, 0), 1)), Status::Assigned { .. }), "another worker");
    assert!(matches!(answer(Control::Release { shard: shard(402, 0), epoch }), Status::Released { .. }));
    assert!(matches!(answer(assign(shard(512, 1), 0)), Status::Assigned { .. }), "after a set has left");
}

#[test]
fn sets_follow_their_type_to_its_place_in_new_code() {
    let plain = |units| [Record { units, keeps: false }, Record { units: units + 1, keeps: true }];
    let mut tables = Tables::new(1, vec![plain(3), plain(5), plain(7)], 64, 1000);
    tables.load(&[2]);
    let add = |tables: &mut Tables, id: u16, ty: u16| {
        let set = SetId(id);
        let (keys, restart) = (KeySpace::Dense { count: 4 }, RestartMode::Stop);
        let tag = u32::from(id);
        let type_index = Some(ty);
        let add = Control::AddSet { set, tag, type_index, keys, shards: 1, actors_per_shard: 0, restart };
        tables.submit(add).expect("room");
        let (writes, _) = tables.take_changes().expect("a change");
        writes.iter().find_map(|write| match write {
            TableWrite::Set(_, entry) if entry.id == id => Some((entry.type_index, entry.record_units)),
            _ => None,
        })
    };
    assert_eq!(add(&mut tables, 1, 2), Some((0, 7)));
    assert_eq!(add(&mut tables, 2, 1), Some((TYPE_NONE, 5)), "it is not run yet");
    assert_eq!(add(&mut tables, 4, 9), Some((TYPE_NONE, 1)), "nothing here runs it, ever");
    assert_eq!((tables.types_in_use(), tables.types_running()), (BTreeSet::from([1, 2]), BTreeSet::from([2])));
    assert_eq!(tables.wanted(), Some(1));
    tables.load(&[1, 2]);
    assert_eq!(tables.wanted(), None);
    let (writes, _) = tables.take_changes().expect("a change");
    let sets: Vec<_> = writes
        .iter()
        .map(|write| match write {
            TableWrite::Set(place, entry) => (*place, entry.id, entry.type_index, entry.record_units),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(sets, [(1, 1, 1, 7), (2, 2, 0, 5)]);
    assert_eq!(add(&mut tables, 3, 1), Some((0, 5)));
    assert_eq!(tables.types_in_use(), BTreeSet::from([1, 2]));
}

/// A set of a type that is loaded and one of a type that is not.
fn tables_with_one_to_come() -> (Tables, impl Fn(u16) -> ShardId) {
    let mut tables = Tables::new(2, vec![RECORDS, RECORDS], 64, 1000);
    tables.load(&[0]);
    for (id, ty) in [(3, 0), (5, 1)] {
        let add = Control::AddSet {
            set: SetId(id),
            tag: u32::from(id),
            type_index: Some(ty),
            keys: KeySpace::Hashed,
            shards: 4,
            actors_per_shard: 2,
            restart: RestartMode::Stop,
        };
        tables.submit(add).expect("taken at once");
    }
    (tables, |index| ShardId::new(SetId(5), ShardIndex(index)))
}

fn told(tables: &mut Tables) -> Vec<Status> {
    let (commit, most) = (tables.version, u32::MAX >> 2);
    std::iter::from_fn(|| tables.poll(|_| most, |_| commit)).collect()
}

#[test]
fn only_assignments_wait_for_code_and_everything_else_goes_on() {
    let (mut tables, late) = tables_with_one_to_come();
    let (epoch, worker) = (Epoch(1), WorkerIndex(1));
    let assign = |tables: &mut Tables, shard| tables.submit(Control::Assign { shard, epoch, worker }).expect("room");
    for index in [2, 0] {
        assign(&mut tables, late(index));
    }
    assign(&mut tables, late(2));
    assign(&mut tables, shard(1));
    // Of another set, and of the same, leading elsewhere.
    let route = |shard, target| Control::Route { shard, target };
    tables.submit(route(shard(1), RouteTarget::Worker(worker))).expect("room");
    tables.submit(route(late(2), RouteTarget::Egress)).expect("room");
    tables.submit(Control::RouteCommit { version: 1 }).expect("it leads to nobody who waits");
    let assigned = |shard| Status::Assigned { shard, epoch, worker };
    assert_eq!(told(&mut tables), [assigned(shard(1)), Status::RouteFlushed { version: 1 }]);
    // Whoever routes before the answer waits with it.
    tables.submit(route(late(0), RouteTarget::Worker(worker))).expect("room");
    assert!(tables.submit(Control::RouteCommit { version: 2 }).is_err());
    tables.load(&[0, 1]);
    assert_eq!(told(&mut tables), [assigned(late(2)), assigned(late(0))], "in their order, each once");
    tables.submit(Control::RouteCommit { version: 2 }).expect("nobody waits");
    assert_eq!(told(&mut tables), [Status::RouteFlushed { version: 2 }]);
}

#[test]
fn a_shard_that_waits_for_code_can_be_released_and_its_set_is_in_use() {
    let (mut tables, late) = tables_with_one_to_come();
    let worker = WorkerIndex(0);
    let assign = |shard, epoch| Control::Assign { shard, epoch: Epoch(epoch), worker };
    let release = |shard, epoch| Control::Release { shard, epoch: Epoch(epoch) };
    tables.submit(assign(late(1), 4)).expect("room");
    tables.submit(Control::RemoveSet { set: SetId(5) }).expect("passed over");
    tables.submit(assign(late(1), 5)).expect("room");
    let failed = |epoch| Status::AssignFailed { shard: late(1), epoch: Epoch(epoch) };
    assert_eq!(told(&mut tables), [failed(5)], "one residence at a time");
    tables.submit(release(late(1), 4)).expect("room");
    assert_eq!(told(&mut tables), [failed(4), Status::Released { shard: late(1), epoch: Epoch(4) }]);
    tables.submit(assign(late(1), 4)).expect("room");
    assert_eq!(told(&mut tables), [failed(4)], "C2: that residence is over");
    tables.load(&[0, 1]);
    assert_eq!(told(&mut tables), []);
    tables.submit(Control::RemoveSet { set: SetId(5) }).expect("room");
    assert_eq!(tables.types_in_use(), BTreeSet::from([0]));
}

#[test]
fn without_code_the_assignments_fail_and_others_still_wait() {
    let (mut tables, late) = tables_with_one_to_come();
    let (epoch, worker) = (Epoch(1), WorkerIndex(1));
    tables.submit(Control::Assign { shard: late(0), epoch, worker }).expect("room");
    tables.give_up(&[0]);
    assert_eq!((told(&mut tables), tables.wanted()), (vec![], Some(1)));
    tables.give_up(&[1]);
    assert_eq!(told(&mut tables), [Status::AssignFailed { shard: late(0), epoch }]);
    tables.submit(Control::Assign { shard: late(1), epoch, worker }).expect("room");
    assert_eq!(told(&mut tables), [Status::AssignFailed { shard: late(1), epoch }]);
    assert_eq!(tables.wanted(), None);
}

#[test]
fn an_arena_without_room_refuses_the_shard() {
    let mut tables = Tables::new(1, vec![RECORDS], 64, 40);
    tables.load(&[0]);
    let add = Control::AddSet {
        set: SET,
        tag: 77,
        type_index: Some(0),
        keys: KeySpace::Hashed,
        shards: 2,
        actors_per_shard: 4,
        restart: RestartMode::Stop,
    };
    tables.submit(add).expect("room");
    for index in 0..2 {
        let assign = Control::Assign { shard: shard(index), epoch: Epoch(1), worker: WorkerIndex(0) };
        tables.submit(assign).expect("room");
    }
    assert_eq!(tables.poll(|_| 0, |_| 0), Some(Status::AssignFailed { shard: shard(1), epoch: Epoch(1) }));
}

#[test]
fn a_set_that_is_known_changes_whether_actors_are_restarted_and_nothing_else() {
    let mut tables = tables();
    let mut again = |restart| {
        let (keys, actors_per_shard) = (KeySpace::Dense { count: 7 }, 9);
        let type_index = Some(0);
        let add = Control::AddSet { set: SET, tag: 78, type_index, keys, shards: 2, actors_per_shard, restart };
        tables.submit(add).expect("room");
        let (writes, _) = tables.take_changes()?;
        let [TableWrite::Set(3, entry)] = &writes[..] else { panic!("{writes:?}") };
        Some((entry.restarts, entry.tag, entry.shards, entry.record_units))
    };
    assert_eq!(again(RestartMode::Stop), None, "as before");
    assert_eq!(again(RestartMode::Restart), Some((u32::MAX, 77, 10, 3)));
    assert_eq!(again(RestartMode::Restart), None);
    assert_eq!(again(RestartMode::Limited { restarts: 1, window_ms: 1, parent: 0 }), None, "records have no room");
    assert_eq!(again(RestartMode::Escalate { parent: 3 }), None, "parents are fixed");
    assert_eq!(again(RestartMode::Stop), Some((0, 77, 10, 3)));
}

#[test]
fn a_set_that_counts_restarts_has_longer_records_and_its_policy_in_its_entry() {
    let entry = |restart| {
        let mut tables = Tables::new(1, vec![RECORDS], 64, 1000);
        tables.load(&[0]);
        let add = Control::AddSet {
            set: SET,
            tag: 77,
            type_index: Some(0),
            keys: KeySpace::Hashed,
            shards: 2,
            actors_per_shard: 4,
            restart,
        };
        tables.submit(add).expect("room");
        let (writes, _) = tables.take_changes().expect("a set has come");
        let mut entries = writes.iter().filter_map(|write| match write {
            TableWrite::Set(_, entry) => Some(*entry),
            _ => None,
        });
        let entry = entries.next_back().expect("its entry");
        (entry.record_units, entry.keeps, entry.restarts, entry.window_ms, entry.parent)
    };
    assert_eq!(entry(RestartMode::Stop), (3, 0, 0, 0, 0));
    assert_eq!(entry(RestartMode::Restart), (3, 0, u32::MAX, 0, 0));
    assert_eq!(entry(RestartMode::Escalate { parent: 9 }), (3, 0, 0, 0, 9));
    assert_eq!(entry(RestartMode::Limited { restarts: 2, window_ms: 50, parent: 9 }), (4, 1, 2, 50, 9));
}
