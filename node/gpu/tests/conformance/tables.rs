//! Shared tables: what handlers read, when a new version takes effect, and when its memory is freed.

use std::collections::BTreeSet;
use std::fs;

use ringfleet_abi::{Control, Epoch, Failure, RouteTarget, Status, TransferError, Verdict, WorkerIndex, model};
use ringfleet_actor::table::bytes_of;
use ringfleet_actor::{AnyTable, Fault, Message, TableDescriptor};
use ringfleet_gpu::CpuDeviceConfig;
use ringfleet_gpu::cuda::compile::compile;
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_gpu::tables::{SharedTable, TableBuffer};
use ringfleet_kernels::{Arch, Geometry, Unit, Variant};

use super::readers::*;
use super::rig::{Rig, Set};
use super::{EIGHT, rigs, rigs_with, types};
use crate::emulated;
use crate::every_device::ARENA_BYTES;

/// Rows of a table that a GPU uploads in several pieces.
const MANY: usize = 300_000;
/// `every_device::start` gives so many CPU devices before the GPUs.
const CPU_DEVICES: usize = 2;

pub fn shared(table: impl AnyTable, version: u32, bytes: &[u8]) -> SharedTable {
    let mut buffer = TableBuffer::new(bytes.len() as u64).expect("memory");
    buffer.bytes_mut().copy_from_slice(bytes);
    buffer.finish(&table.descriptor(), version).expect("valid rows")
}

/// The numbers that a `Probe` expects.
fn numbers(version: u32, rows: usize) -> SharedTable {
    shared(NUMBERS, version, &u64::from(version).to_ne_bytes().repeat(rows))
}

fn zeroes(bytes: u64) -> SharedTable {
    TableBuffer::new(bytes).and_then(|buffer| buffer.finish(&NUMBERS.descriptor(), 1)).expect("memory")
}

pub fn slot_of(set: Set, tag: u32) -> u16 {
    let tables: Vec<TableDescriptor> = types()[usize::from(set.id.0) - 1].tables();
    tables.iter().position(|table| table.tag() == tag).expect("the type reads it") as u16
}

impl Rig {
    fn wait_for(&mut self, status: Status) {
        self.until(&format!("{status:?}"), |rig| rig.statuses.contains(&status));
    }

    /// Loads a table, and returns whether that worked.
    fn load(&mut self, table: u64, data: &SharedTable) -> bool {
        self.statuses.clear();
        self.device.put_table(table, data.clone());
        self.submit(Control::LoadTable { table });
        let answers = [Status::TableLoaded { table }, Status::TableFailed { table }];
        self.until("a load", |rig| answers.iter().any(|answer| rig.statuses.contains(answer)));
        self.statuses.contains(&answers[0])
    }

    /// Submits the load and the bind at once, and returns the answer to the bind.
    fn begin_switch(&mut self, set: Set, table: u64, data: &SharedTable) -> Status {
        let slot = slot_of(set, data.data().tag());
        self.device.put_table(table, data.clone());
        self.submit(Control::LoadTable { table });
        self.submit(Control::BindTable { set: set.id, slot, table });
        Status::TableBound { set: set.id, slot, table }
    }

    pub fn switch(&mut self, set: Set, table: u64, data: &SharedTable) {
        let bound = self.begin_switch(set, table, data);
        self.wait_for(bound);
    }

    fn reply<R: Message>(&mut self, set: Set, key: u64, message: &impl Message) -> R {
        R::from_slots(&self.run(&set.ask(key, 1, message), 1)).expect("a reply")
    }

    fn failure(&mut self, set: Set, key: u64, message: &impl Message) -> Failure {
        let out = self.run(&set.tell(key, message), 0);
        let (verdict, body) = out[0].as_verdict().expect("a verdict");
        assert_eq!(verdict, Verdict::HandlerFailed);
        Failure { fault: body.fault, site: out[0].fault_site() }
    }

    fn described(&mut self, set: Set, key: u64) -> ([u32; 3], [u32; 3]) {
        let Described { rows, versions } = self.reply(set, key, &Describe {});
        (rows, versions)
    }
}

#[test]
fn handlers_read_the_same_rows_lengths_versions_and_faults_on_every_device() {
    let rate = |row: u32| Rate {
        is_active: row != 1,
        bands: [[1, 2, 3], [-4, -5, -6]].map(|band| band.map(|value: i16| value * row as i16)),
        cents: 100 + row,
        scale: 0.25 * f64::from(row),
    };
    let grid = |row: usize| -> [[u8; 3]; 5] {
        std::array::from_fn(|outer| std::array::from_fn(|inner| (row * 15 + outer * 3 + inner) as u8))
    };
    let tables = [
        shared(NUMBERS, 7, &bytes_of(&[10, 11, 12, u64::MAX])),
        shared(RATES, 8, &bytes_of(&[0, 1, 2].map(rate))),
        shared(GRIDS, u32::MAX, &bytes_of(&[0, 1, 2].map(grid))),
    ];
    let beyond = |line| Failure { fault: Fault::OutOfBounds.code(), site: INDEX_LINE + line };
    let lookup = |row, outer, inner| Lookup { row, outer, inner };
    for mut rig in rigs() {
        let set = rig.deploy("test.reader", EIGHT, 2, 8);
        assert_eq!(rig.described(set, 0), ([0; 3], [0; 3]));
        assert_eq!(rig.failure(set, 1, &lookup(0, 0, 0)), beyond(0));
        tables.iter().zip(1..).for_each(|(data, table)| rig.switch(set, table, data));
        for (key, row, outer, inner) in [(0, 0, 0, 0), (7, 1, 3, 1), (0, 2, 4, 2), (7, 2, 1, 0)] {
            assert_eq!(rig.described(set, key), ([4, 3, 3], [7, 8, u32::MAX]));
            let found: Found = rig.reply(set, key, &lookup(row.into(), outer as u32, inner as u32));
            let Rate { is_active, bands, cents, scale } = rate(row);
            assert_eq!((found.number, found.scale), (10 + u64::from(row), scale));
            assert_eq!((found.cents, found.band), (cents * u32::from(is_active), bands[outer % 2][inner].into()));
            assert_eq!(found.cell, u64::from(grid(row as usize)[outer][inner]));
        }
        assert_eq!(rig.failure(set, 2, &lookup(4, 0, 0)), beyond(0));
        assert_eq!(rig.failure(set, 3, &lookup(1 << 32, 0, 0)), beyond(0));
        assert_eq!(rig.failure(set, 4, &lookup(3, 0, 0)), beyond(1));
        assert_eq!(rig.failure(set, 5, &lookup(2, 0, 3)), beyond(2));
        rig.switch(set, 4, &shared(RATES, 9, &[]));
        assert_eq!(rig.described(set, 7), ([4, 0, 3], [7, 9, u32::MAX]));
    }
}

#[test]
fn a_switch_under_load_loses_nothing_and_shows_each_invocation_one_version_that_never_goes_back() {
    let last = 8;
    // One hot actor in each shard.
    let keys: Vec<u64> = (0..200).map(|at| if at % 4 == 0 { at / 4 % 8 } else { at % 2 * 7 }).collect();
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("test.reader", EIGHT, 2, 8);
        rig.switch(set, 1, &numbers(1, 1));
        let mut probes = 0;
        let mut probe = |rig: &mut Rig, at_least: u32| {
            let at_least = at_least.into();
            let slots: Vec<_> = keys.iter().flat_map(|&key| set.tell(key, &Probe { to: 7 - key, at_least })).collect();
            rig.push(&slots);
            probes += keys.len() as u64;
        };
        for version in 2..=last {
            let data = numbers(version, if version % 3 == 0 { MANY } else { version as usize });
            probe(&mut rig, version - 1);
            let bound = rig.begin_switch(set, version.into(), &data);
            // Its memory is used for the next version, which a late reader would notice.
            rig.submit(Control::DropTable { table: u64::from(version) - 1 });
            rig.until("a switch", |rig| {
                probe(rig, version - 1);
                rig.statuses.contains(&bound)
            });
        }
        probe(&mut rig, last);
        rig.counts("all probes", |total| total.handled == 2 * probes && total.in_flight() == 0);
        let reports: Vec<Probes> = (0..8).map(|key| rig.reply(set, key, &Report {})).collect();
        assert_eq!(reports.iter().map(|report| report.count).sum::<u64>(), probes);
        for (report, peer) in reports.iter().zip(reports.iter().rev()) {
            assert_eq!((report.wrong, report.last, report.versions_seen), (0, last, peer.versions_told));
        }
    }
}

#[test]
fn an_assignment_and_a_restore_wait_for_the_bind_before_them() {
    let (epoch, mut image) = (Epoch(1), None);
    for mut rig in rigs() {
        // As a restarted device is told.
        let set = rig.add("test.reader", EIGHT, 1, 8);
        let (shard, worker) = (set.shard(0), WorkerIndex(rig.device.workers() - 1));
        rig.begin_switch(set, 1, &numbers(1, MANY));
        rig.submit(Control::Assign { shard, epoch, worker });
        rig.wait_for(Status::Assigned { shard, epoch, worker });
        let route = Control::Route { shard, target: RouteTarget::Worker(worker) };
        rig.submit(route);
        rig.commit_routes();
        assert_eq!(rig.described(set, 0).1, [1, 0, 0]);

        // Every device goes on from the image of the one before it, whose timer is due at once.
        rig.run(&set.tell(3, &ProbeLater {}), 1);
        let own = rig.capture(shard);
        let (due, data) = (image.replace(own.clone()).unwrap_or(own).with_timer_delays(|_| 0), numbers(2, 4 * MANY));
        // A device process reads images beside the controls, of which many come before this bind.
        (0..2_000).for_each(|_| rig.submit(route));
        rig.begin_switch(set, 2, &data);
        rig.restore(shard, &due);
        rig.counts("the timer and what it sends", |total| total.handled == 4 && total.in_flight() == 0);
        let report: Probes = rig.reply(set, 3, &Report {});
        assert_eq!((report.count, report.last, report.wrong), (1, 2, 0));
    }
}

#[test]
fn loads_and_binds_are_answered_without_a_lease_and_as_often_as_they_are_said() {
    for mut rig in rigs() {
        let set = rig.deploy("test.reader", EIGHT, 2, 8);
        let elsewhere = rig.add_unplaced("test.elsewhere", 1);
        for (table, halt) in [(1, Control::Pause), (2, Control::Lease { deadline_ns: 0 })] {
            rig.submit(halt);
            let bound = rig.begin_switch(set, table, &numbers(1, MANY));
            rig.begin_switch(set, table, &numbers(1, MANY));
            for answer in [Status::TableLoaded { table }, bound] {
                rig.until("two answers", |rig| rig.statuses.iter().filter(|status| **status == answer).count() == 2);
            }
        }
        rig.submit(Control::BindTable { set: elsewhere, slot: 3, table: 9 });
        rig.wait_for(Status::TableBound { set: elsewhere, slot: 3, table: 9 });
    }
}

#[test]
fn a_failed_load_keeps_the_old_version_and_refuses_new_residents_until_the_next_bind() {
    for (index, mut rig) in rigs().enumerate() {
        let set = rig.deploy("test.reader", EIGHT, 2, 8);
        rig.switch(set, 1, &numbers(1, 5));
        let (shard, epoch, worker) = (set.shard(1), rig.epoch, WorkerIndex(0));
        let image = rig.capture(shard);
        // A CPU device always has room, and fails only without the data.
        if index >= CPU_DEVICES {
            rig.device.put_table(2, zeroes(ARENA_BYTES));
        }
        rig.submit(Control::LoadTable { table: 2 });
        rig.submit(Control::BindTable { set: set.id, slot: slot_of(set, NUMBERS.descriptor().tag()), table: 2 });
        rig.device.images().put(shard, image.clone());
        rig.submit(Control::Restore { shard, epoch, digest: image.digest() });
        rig.wait_for(Status::TransferFailed { shard, epoch, why: TransferError::NoRoom });
        rig.wait_for(Status::TableFailed { table: 2 });
        rig.submit(Control::Release { shard, epoch });
        rig.wait_for(Status::Released { shard, epoch });
        rig.submit(Control::Assign { shard, epoch: Epoch(2), worker });
        rig.wait_for(Status::AssignFailed { shard, epoch: Epoch(2) });
        assert_eq!(rig.described(set, 0), ([5, 0, 0], [1, 0, 0]));
        assert!(!rig.statuses.iter().any(|status| matches!(status, Status::TableBound { .. })));

        rig.begin_switch(set, 3, &numbers(3, 6));
        rig.submit(Control::Assign { shard, epoch: Epoch(3), worker });
        rig.wait_for(Status::Assigned { shard, epoch: Epoch(3), worker });
        assert_eq!(rig.described(set, 7), ([6, 0, 0], [3, 0, 0]));
    }
}

/// Whether this process or a child maps the table's file that has this inode.
fn is_mapped(inode: u64) -> bool {
    let threads = fs::read_dir("/proc/self/task").expect("its threads").flatten();
    let children: String =
        threads.map(|thread| fs::read_to_string(thread.path().join("children")).unwrap_or_default()).collect();
    let is_table = |line: &str| line.contains("ringfleet-table") && line.contains(&format!(" {inode} "));
    let maps = |process| fs::read_to_string(format!("/proc/{process}/maps")).unwrap_or_default();
    children.split_whitespace().chain(["self"]).any(|process| maps(process).lines().any(is_table))
}

#[test]
fn a_dropped_table_is_freed_when_its_last_set_has_moved_on_or_is_removed() {
    for (index, mut rig) in rigs().enumerate() {
        let is_gpu = index >= CPU_DEVICES;
        // A GPU has room for one of them.
        let large = || zeroes(if is_gpu { ARENA_BYTES * 5 / 8 } else { 8 });
        let set = rig.add("test.reader", EIGHT, 1, 8);
        for (table, is_removed) in [(10, false), (20, true)] {
            let data = large();
            let inode = rustix::fs::fstat(data.file()).expect("a file").st_ino;
            rig.switch(set, table, &data);
            drop(data);
            rig.submit(Control::DropTable { table });
            assert_eq!(rig.load(table + 1, &large()), !is_gpu);
            assert!(is_gpu || is_mapped(inode), "the set still reads it");
            if is_removed {
                rig.submit(Control::RemoveSet { set: set.id });
            } else {
                rig.switch(set, table + 2, &numbers(2, 0));
            }
            rig.until("the end of its mapping", |_| !is_mapped(inode));
            assert!(rig.load(table + 1, &large()));
            rig.submit(Control::DropTable { table: table + 1 });
        }
    }
}

#[test]
fn trees_and_networks_score_with_the_same_bits_on_every_device() {
    let mut seeded = Seeded(1);
    let models = [(seeded.forest(), true), (seeded.network(), false)];
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        // A GPU swaps its kernel for the second type.
        let readers = rig.deploy("test.reader", EIGHT, 1, 8);
        rig.switch(readers, 9, &numbers(4, 2));
        let set = rig.deploy("test.scorer", EIGHT, 2, 8);
        assert_eq!(rig.described(readers, 0), ([2, 0, 0], [4, 0, 0]));
        assert_eq!(rig.failure(set, 7, &Features { values: [0.0; FEATURES] }).fault, Fault::OutOfBounds.code());
        for ((words, has_gaps), version) in models.iter().zip(1..) {
            rig.switch(set, version.into(), &shared(MODEL, version, bytemuck::cast_slice(words)));
            let vectors: Vec<_> = (0..300).map(|at| seeded.features(*has_gaps || at % 10 == 0)).collect();
            let ask = |(&values, number)| set.ask(u64::from(number % 7), number, &Features { values });
            let mut replies = rig.run(&vectors.iter().zip(1_u32..).flat_map(ask).collect::<Vec<_>>(), 300);
            replies.sort_by_key(|reply| reply.to().as_client().expect("to the client").1);
            let bits = |reply| Score::from_envelope(reply).expect("a score").value.to_bits();
            let expected: Vec<u32> = vectors.iter().map(|values| model::score(words, values).to_bits()).collect();
            assert_eq!(replies.iter().map(bits).collect::<Vec<_>>(), expected);
            assert!(expected.iter().collect::<BTreeSet<_>>().len() > 250, "the model tells the vectors apart");
        }
    }
}

#[test]
fn several_outputs_have_the_same_bits_on_every_device() {
    let mut seeded = Seeded(2);
    let models = [seeded.several(model::SOFTMAX), seeded.forest(), seeded.several(model::IDENTITY)];
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("test.scorer", EIGHT, 2, 8);
        assert_eq!(rig.failure(set, 7, &Classify { values: [0.0; FEATURES] }).fault, Fault::OutOfBounds.code());
        for (words, version) in models.iter().zip(1..) {
            rig.switch(set, version.into(), &shared(OUTPUTS, version, bytemuck::cast_slice(words)));
            let vectors: Vec<_> = (0..100).map(|at| seeded.features(at % 10 == 0)).collect();
            let ask = |(&values, number)| set.ask(u64::from(number % 7), number, &Classify { values });
            let mut replies = rig.run(&vectors.iter().zip(1_u32..).flat_map(ask).collect::<Vec<_>>(), 100);
            replies.sort_by_key(|reply| reply.to().as_client().expect("to the client").1);
            let bits = |reply| Features::from_envelope(reply).expect("scores").values.map(f32::to_bits);
            let expected = vectors.iter().map(|values| {
                let mut scores = [0.0; FEATURES];
                model::scores(words, values, &mut scores);
                scores.map(f32::to_bits)
            });
            let expected: Vec<_> = expected.collect();
            assert_eq!(replies.iter().map(bits).collect::<Vec<_>>(), expected);
            assert!(expected.iter().collect::<BTreeSet<_>>().len() > 80, "the model tells the vectors apart");
        }
        assert_eq!(rig.failure(set, 6, &Features { values: [0.0; FEATURES] }).fault, Fault::OutOfBounds.code());
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_tables_on_one_and_two_gpus() {
    let tests = [
        "handlers_read_the_same_rows_lengths_versions_and_faults_on_every_device",
        "a_switch_under_load_loses_nothing_and_shows_each_invocation_one_version_that_never_goes_back",
        "an_assignment_and_a_restore_wait_for_the_bind_before_them",
        "loads_and_binds_are_answered_without_a_lease_and_as_often_as_they_are_said",
        "a_failed_load_keeps_the_old_version_and_refuses_new_residents_until_the_next_bind",
        "a_dropped_table_is_freed_when_its_last_set_has_moved_on_or_is_removed",
        "trees_and_networks_score_with_the_same_bits_on_every_device",
        "several_outputs_have_the_same_bits_on_every_device",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_a_kernel_with_tables_and_models_compiles() {
    let types = device_types(&ringfleet_actor::types![Reader, Scorer]).expect("device code");
    for devices in [1, 8] {
        let geometry = Geometry::for_group(132, devices).fit_shared_memory(227 << 10).expect("it fits");
        let unit = Unit::new(&geometry, Arch { major: 9, minor: 0 }, Variant::default(), &types).expect("possible");
        let cubin = compile(&unit).unwrap_or_else(|error| panic!("{devices} devices: {error}"));
        assert!(cubin.starts_with(b"\x7fELF"), "a cubin is an ELF file");
    }
}
