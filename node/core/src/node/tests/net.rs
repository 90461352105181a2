//! Nodes, clients, links and a coordinator in virtual time.

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::{
    ActorId, DeviceIndex, Envelope, Flags, Hlc, Incarnation, NodeId, SessionId, SetId, ShardId, WorkerIndex,
};
use ringfleet_control::view::{DeviceView, MemberView, SetState, SetView, ShardState, ShardView};
use ringfleet_control::{Durability, FailureView, Keys, NodeView};
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::outbound::{Outbound, OutboundConfig, OutboundEvent};
use ringfleet_proto::peer::{Lane, LinkId, PeerIdentity, Source};
use ringfleet_proto::wire::{Frame, PROTOCOL_MAX, PROTOCOL_MIN, decode_at};

use super::device::{Checker, Device};
use super::durability::Groups;
use super::migration::Migrations;
use super::pipe::Pipe;
use super::rng::Rng;
use super::topics::{Reader, stretched, whole};
use crate::action::Action;
use crate::config::{DeviceConfig, NodeConfig};
use crate::node::NodeProto;

pub const STEP_NS: u64 = 200_000;
pub const SHARDS: u16 = 8;
pub const LEASE_MS: u64 = 3_000;
const WALL_BASE_MS: u64 = 1_700_000_000_000;

pub fn payload(sender: u64, seq: u64, hops: u32) -> [u8; 20] {
    let mut body = [0; 20];
    body[..8].copy_from_slice(&sender.to_le_bytes());
    body[8..16].copy_from_slice(&seq.to_le_bytes());
    body[16..].copy_from_slice(&hops.to_le_bytes());
    body
}

pub fn fields(envelope: &Envelope) -> (u64, u64, u32) {
    let word = |at: usize| u64::from_le_bytes(envelope.payload[at..at + 8].try_into().expect("8 bytes"));
    (word(0), word(8), u32::from_le_bytes(envelope.payload[16..20].try_into().expect("4 bytes")))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Node(usize),
    Client(usize),
}

#[derive(Debug)]
struct Wire {
    ends: [End; 2],
    /// The id of the link at each end, and whether that end still has it.
    up: [bool; 2],
    cut: bool,
    /// When each end notices that the link is gone.
    notice_ns: [u64; 2],
    /// [end that receives][lane]
    pipes: [[Pipe; 3]; 2],
}

pub struct Node {
    pub proto: NodeProto,
    pub devices: Vec<Device>,
    pub incarnation: u64,
    pub alive: bool,
    pub renewing: bool,
    pub views: VecDeque<(u64, NodeView)>,
    pub applied: u64,
    /// When the places of lost devices are taken again.
    back_ns: Vec<Option<u64>>,
}

pub struct Client {
    pub outbound: Outbound,
    pub session: u32,
    sequences: BTreeMap<(u16, u64), u64>,
    pub views: VecDeque<(u64, NodeView)>,
    pub enqueued: u64,
    pub handled: u64,
    pub lost: u64,
    pub taken_back: u64,
    pub busy: u64,
    pub replies: u64,
    pub asks: u64,
    /// Whether it sends nothing, not even again.
    pub is_away: bool,
}

/// The frequency of each fault: once in so many steps, or never for 0.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    pub cut_once_in: u64,
    pub refuse_percent: u64,
    pub move_once_in: u64,
    pub give_up_percent: u64,
    pub lapse_once_in: u64,
    /// A device is lost with everything on it, and another one takes its place a little later.
    pub lose_once_in: u64,
    pub delay_max_ns: u64,
}

impl Faults {
    pub const NONE: Faults = Faults {
        cut_once_in: 0,
        refuse_percent: 0,
        move_once_in: 0,
        give_up_percent: 0,
        lapse_once_in: 0,
        lose_once_in: 0,
        delay_max_ns: 3 * NS_PER_MS,
    };
}

pub struct Net {
    pub rng: Rng,
    pub now_ns: u64,
    pub nodes: Vec<Node>,
    pub clients: Vec<Client>,
    wires: Vec<Wire>,
    pub view: NodeView,
    pub checker: Checker,
    pub faults: Faults,
    outbound: OutboundConfig,
    moving: BTreeMap<u32, (usize, u16)>,
    pub moves: u64,
    pub migrations: Migrations,
    pub groups: Groups,
    pub cuts: u64,
    /// Whether clients send long messages, and links speak a version that has them.
    pub long: bool,
    /// Whether channels join trunks, although sets have few shards.
    trunks: bool,
    pub reader: Option<Reader>,
    lapse_until: Vec<u64>,
    devices: u16,
    pub devices_lost: u64,
    /// The counts of lost devices: messages sent, messages handled or dead, and messages lost with them.
    buried: [u64; 3],
}

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub nodes: usize,
    pub clients: usize,
    pub devices: u16,
    pub slots: u32,
    pub pending: usize,
    pub outbound: OutboundConfig,
    pub session_idle_ms: u64,
}

impl Shape {
    pub const SMALL: Shape = Shape {
        nodes: 3,
        clients: 2,
        devices: 1,
        slots: 16,
        pending: 64,
        outbound: OutboundConfig { channel_max: 20_000, peer_max: 40_000, total_max: 60_000, peer_window: 512 },
        session_idle_ms: 600_000,
    };
}

fn member(index: usize, incarnation: u64, devices: u16) -> MemberView {
    MemberView {
        node: index as u32 + 1,
        name: format!("n{}", index + 1),
        incarnation,
        data_addr: format!("{index}"),
        http_addr: String::new(),
        devices: vec![DeviceView::joined(2, 1); usize::from(devices)],
    }
}

fn set(id: u16) -> SetView {
    SetView {
        set: id,
        name: format!("set{id}"),
        tag: u32::from(id) + 100,
        actor_type: "t".into(),
        code_hash: 1,
        layout_hash: 1,
        keys: Keys::Hashed,
        shards: SHARDS,
        failures: FailureView::default(),
        durability: Durability::Volatile,
        tenant: "default".into(),
        source_layouts: Vec::new(),
        state: SetState::Active,
    }
}

impl Net {
    pub fn new(seed: u64, shape: Shape, faults: Faults) -> Self {
        let mut rng = Rng::new(seed);
        let incarnation = |index: usize| index as u64 + 1;
        let members: Vec<_> = (0..shape.nodes).map(|at| member(at, incarnation(at), shape.devices)).collect();
        let mut shards = Vec::new();
        for id in 1..=2u16 {
            for index in 0..SHARDS {
                let at = rng.below(shape.nodes as u64) as usize;
                shards.push(ShardView {
                    set: id,
                    index,
                    state: ShardState::Resident,
                    device: rng.below(u64::from(shape.devices)) as u16,
                    worker: rng.below(2) as u16,
                    node: at as u32 + 1,
                    incarnation: incarnation(at),
                    epoch: 1,
                    since_index: 10,
                    moves: 0,
                });
            }
        }
        let view = NodeView {
            index: 10,
            coordinators: vec![],
            members,
            sets: vec![set(1), set(2)],
            shards,
            migrations: Vec::new(),
            groups: Vec::new(),
        };
        let now = Now::new(0, WALL_BASE_MS);
        let nodes = (0..shape.nodes)
            .map(|at| {
                let device =
                    DeviceConfig { workers: 2, members: 1, ingress_capacity: shape.slots, sets_max: usize::MAX };
                let mut config = NodeConfig::new(
                    NodeId(at as u32 + 1),
                    Incarnation(incarnation(at)),
                    vec![device; usize::from(shape.devices)],
                    vec!["t".into()],
                );
                config.outbound = shape.outbound;
                config.pending_worker_max = shape.pending;
                config.session_idle_ms = shape.session_idle_ms;
                Node {
                    proto: NodeProto::new(now, config),
                    devices: (0..shape.devices)
                        .map(|d| {
                            let mut device = Device::new(incarnation(at) << 4 | u64::from(d), 2, shape.slots);
                            device.refuse_percent = faults.refuse_percent;
                            device
                        })
                        .collect(),
                    incarnation: incarnation(at),
                    alive: true,
                    renewing: true,
                    views: VecDeque::new(),
                    applied: 0,
                    back_ns: vec![None; usize::from(shape.devices)],
                }
            })
            .collect();
        let clients = (0..shape.clients)
            .map(|at| Client {
                outbound: Outbound::new(
                    Source::Client(SessionId(at as u32 + 1)),
                    OutboundConfig { channel_max: 256, ..shape.outbound },
                ),
                session: at as u32 + 1,
                sequences: BTreeMap::new(),
                views: VecDeque::new(),
                enqueued: 0,
                handled: 0,
                lost: 0,
                taken_back: 0,
                busy: 0,
                replies: 0,
                asks: 0,
                is_away: false,
            })
            .collect();
        let mut net = Self {
            rng,
            now_ns: 0,
            nodes,
            clients,
            wires: Vec::new(),
            view,
            checker: Checker::default(),
            faults,
            outbound: shape.outbound,
            moving: BTreeMap::new(),
            moves: 0,
            migrations: Migrations::default(),
            groups: Groups::default(),
            cuts: 0,
            long: false,
            trunks: false,
            reader: None,
            lapse_until: vec![0; shape.nodes],
            devices: shape.devices,
            devices_lost: 0,
            buried: [0; 3],
        };
        net.set_trunks(seed % 2 == 1);
        net.spread_view();
        net
    }

    pub fn set_trunks(&mut self, trunks: bool) {
        let shards_min = if trunks { 2 } else { u16::MAX };
        self.trunks = trunks;
        self.nodes.iter_mut().for_each(|node| node.proto.set_trunk_shards_min(shards_min));
        self.clients.iter_mut().for_each(|client| client.outbound.set_trunk_shards_min(shards_min));
    }

    pub fn now(&self) -> Now {
        Now::new(self.now_ns, WALL_BASE_MS + self.now_ns / NS_PER_MS)
    }

    fn delay(&mut self) -> u64 {
        self.now_ns + 1 + self.rng.below(self.faults.delay_max_ns)
    }

    /// Sends the view to everybody, each at its own time.
    pub fn spread_view(&mut self) {
        self.tidy_groups();
        self.tidy_migrations();
        for at in 0..self.nodes.len() {
            let due = self.delay() + self.rng.below(5 * NS_PER_MS);
            let view = self.view.clone();
            self.nodes[at].views.push_back((due, view));
        }
        for at in 0..self.clients.len() {
            let due = self.delay() + self.rng.below(5 * NS_PER_MS);
            let view = self.view.clone();
            self.clients[at].views.push_back((due, view));
        }
    }

    // ---- what the outside does ----

    pub fn tell(&mut self, client: usize, hops: u32, ask: bool) -> bool {
        let target = ActorId::new(SetId(1 + self.rng.below(2) as u16), self.rng.below(64));
        self.tell_to(client, target, hops, ask)
    }

    pub fn tell_to(&mut self, client: usize, target: ActorId, hops: u32, ask: bool) -> bool {
        let wall_ms = self.now().wall_ms;
        let of = &mut self.clients[client];
        let shard = shard_of(target);
        let seq = of.sequences.entry((target.set.0, target.key)).or_insert(0);
        let body = payload(u64::from(of.session) | 1 << 63, *seq + 1, hops);
        let flags = if ask { Flags::ASK } else { Flags::NONE };
        // The sender's own idea of its name is overwritten by the agent.
        let from = ActorId::new(SetId(77), u64::from(ask) * (of.asks + 1));
        let mut envelope = Envelope::new(from, target, 9, flags, &body).expect("fits");
        envelope.hlc = Hlc::from_wall_ms(wall_ms).0;
        let slots = stretched(envelope, self.long);
        if slots.iter().any(|slot| of.outbound.enqueue(shard, slot).is_err()) {
            return false;
        }
        *seq += 1;
        of.enqueued += slots.len() as u64;
        of.asks += u64::from(ask);
        true
    }

    /// Marks a shard as leaving for another node; the coordinator goes on when its owner reports.
    pub fn begin_move(&mut self, shard: ShardId, to: usize, worker: u16) {
        let Some(view) = self.view.shards.iter_mut().find(|view| view.shard_id() == shard) else { return };
        if view.state != ShardState::Resident || self.moving.contains_key(&shard.pack()) {
            return;
        }
        view.state = ShardState::Releasing;
        self.view.index += 1;
        self.moving.insert(shard.pack(), (to, worker));
        self.moves += 1;
        self.spread_view();
    }

    /// Makes a set known, its shards placed at random.
    pub fn apply_set(&mut self, id: u16) {
        self.view.index += 1;
        self.view.sets.push(set(id));
        for index in 0..SHARDS {
            let at = self.rng.below(self.nodes.len() as u64) as usize;
            self.view.shards.push(ShardView {
                set: id,
                index,
                state: ShardState::Resident,
                device: 0,
                worker: self.rng.below(2) as u16,
                node: at as u32 + 1,
                incarnation: self.nodes[at].incarnation,
                epoch: 1,
                since_index: self.view.index,
                moves: 0,
            });
        }
        self.spread_view();
    }

    /// Deletes a set: its shards leave, then it is gone.
    pub fn delete_set(&mut self, id: u16) {
        self.view.index += 1;
        for set in self.view.sets.iter_mut().filter(|set| set.set == id) {
            set.state = SetState::Deleting;
        }
        for shard in self.view.shards.iter_mut().filter(|shard| shard.set == id) {
            shard.state = ShardState::Releasing;
            self.moving.remove(&shard.shard_id().pack());
        }
        self.spread_view();
    }

    fn released_for_good(&mut self, shard: ShardId) -> bool {
        let deleting = |set: &SetView| set.set == shard.set.0 && set.state == SetState::Deleting;
        if !self.view.sets.iter().any(deleting) {
            return false;
        }
        self.view.index += 1;
        for view in self.view.shards.iter_mut().filter(|view| view.shard_id() == shard) {
            (view.state, view.node, view.incarnation) = (ShardState::Pending, 0, 0);
        }
        if self.view.shards.iter().all(|view| view.set != shard.set.0 || view.state == ShardState::Pending) {
            self.view.shards.retain(|view| view.set != shard.set.0);
            self.view.sets.retain(|view| view.set != shard.set.0);
        }
        self.spread_view();
        true
    }

    fn released(&mut self, shard: ShardId, epoch: u64) {
        // A node that gets a view from before its report took effect reports again.
        if self.view.shards.iter().any(|view| view.shard_id() == shard && view.epoch > epoch) {
            return;
        }
        if self.released_for_good(shard) {
            return;
        }
        let Some((to, worker)) = self.moving.remove(&shard.pack()) else { return };
        let to =
            if self.nodes[to].alive { to } else { self.nodes.iter().position(|node| node.alive).expect("some node") };
        self.view.index += 1;
        let (index, incarnation) = (self.view.index, self.nodes[to].incarnation);
        let device = self.rng.below(u64::from(self.devices)) as u16;
        let view = self.view.shards.iter_mut().find(|view| view.shard_id() == shard).expect("known");
        assert_eq!(view.epoch, epoch, "C2: the residence that ends is the one in the view");
        view.state = ShardState::Resident;
        (view.node, view.incarnation, view.device, view.worker) = (to as u32 + 1, incarnation, device, worker);
        (view.epoch, view.moves) = (view.epoch + 1, 0);
        view.since_index = index;
        self.spread_view();
    }

    /// A node dies, and nobody is told.
    fn stop(&mut self, node: usize) {
        self.nodes[node].alive = false;
        for wire in &mut self.wires {
            if wire.ends.contains(&End::Node(node)) {
                wire.cut = true;
                wire.notice_ns.fill(self.now_ns + 20 * NS_PER_MS);
            }
        }
    }

    /// As [`Self::kill`], with a pause that stands for the coordinator's wait for the lease. In that time the other nodes handle what
    /// they have accepted from the dead node, so the successors of its volatile shards cannot overtake those messages (C3).
    pub fn kill_and_await_lease(&mut self, node: usize) {
        self.stop(node);
        (0..50 * NS_PER_MS / STEP_NS).for_each(|_| self.step());
        self.kill(node);
    }

    /// A node dies; its shards begin empty elsewhere at once.
    pub fn kill(&mut self, node: usize) {
        self.stop(node);
        self.view.index += 1;
        let dead = self.nodes[node].incarnation;
        self.view.members.retain(|member| member.incarnation != dead);
        for at in 0..self.view.shards.len() {
            if self.view.shards[at].incarnation != dead {
                continue;
            }
            let survivors: Vec<usize> = (0..self.nodes.len()).filter(|&at| self.nodes[at].alive).collect();
            let to = survivors[self.rng.below(survivors.len() as u64) as usize];
            let view = &mut self.view.shards[at];
            self.moving.remove(&view.shard_id().pack());
            view.state = ShardState::Resident;
            (view.node, view.incarnation) = (to as u32 + 1, self.nodes[to].incarnation);
            (view.epoch, view.moves) = (view.epoch + 1, 0);
            view.since_index = self.view.index;
        }
        self.spread_view();
    }

    /// A device is lost; its agent notices at once, and has all that it published. Everybody else hears of it from the coordinator.
    pub fn lose_device(&mut self, node: usize, device: usize) {
        let (now, slots) = (self.now(), self.nodes[node].devices[device].slots);
        let all_told = self.rng.percent(50);
        let of = &mut self.nodes[node];
        if !of.alive || of.back_ns[device].is_some() {
            return;
        }
        let index = DeviceIndex(device as u16);
        let mut fresh = Device::new(self.rng.next() >> 42 | 1 << 22, 2, slots);
        fresh.refuse_percent = self.faults.refuse_percent;
        let mut gone = std::mem::replace(&mut of.devices[device], fresh);
        let done = gone.done();
        of.proto.handle_egress(now, index, &gone.take_egress(usize::MAX));
        if all_told {
            for (worker, total) in done.into_iter().enumerate() {
                of.proto.handle_ingress_done(now, index, WorkerIndex(worker as u16), total);
            }
        }
        let account = of.proto.device_lost(now, index);
        let (came, went) = (gone.sent + account.ingress_done, gone.handled + gone.dead + account.egress_in);
        if all_told {
            assert_eq!(came - went, gone.in_rings(), "C7: what was lost with a device lay between its workers");
        }
        // A message that was handled without an acknowledgement also counts as lost at its sender.
        let unseen = went.saturating_sub(came);
        self.buried[0] += gone.sent + unseen;
        self.buried[1] += gone.handled + gone.dead;
        self.buried[2] += came.saturating_sub(went);
        self.devices_lost += 1;
        let down_ns = self.rng.below(1_500) * NS_PER_MS;
        self.nodes[node].back_ns[device] = Some(self.now_ns + down_ns);
    }

    /// The coordinator hears of a device: what lived there is placed anew, wherever somebody is.
    fn device_changed(&mut self, node: usize, device: DeviceIndex, generation: u32, up: bool) {
        self.view.index += 1;
        let (index, incarnation) = (self.view.index, self.nodes[node].incarnation);
        let members = &mut self.view.members;
        let member = members.iter_mut().find(|member| member.incarnation == incarnation).expect("it is alive");
        let seen = &mut member.devices[usize::from(device.0)];
        assert!(generation > seen.generation || generation == seen.generation && !up && seen.up, "a repeated report");
        let was_up = std::mem::replace(&mut seen.up, up);
        (seen.generation, seen.since_index) = (generation, index);
        let up: Vec<(u32, u64, u16)> = (self.view.members.iter())
            .flat_map(|member| {
                let up = member.devices.iter().enumerate().filter(|(_, device)| device.up);
                up.map(|(at, _)| (member.node, member.incarnation, at as u16))
            })
            .collect();
        for view in &mut self.view.shards {
            let orphan = was_up && (view.incarnation, view.device) == (incarnation, device.0);
            if orphan {
                self.moving.remove(&view.shard_id().pack());
                (view.state, view.node, view.incarnation) = (ShardState::Pending, 0, 0);
            }
            if view.state == ShardState::Pending && !up.is_empty() {
                let (node, incarnation, device) = up[self.rng.below(up.len() as u64) as usize];
                (view.state, view.node, view.incarnation, view.device) =
                    (ShardState::Resident, node, incarnation, device);
                (view.epoch, view.since_index, view.moves) = (view.epoch + 1, index, 0);
            }
        }
        self.spread_view();
    }

    /// Cuts a link; its ends notice at different times.
    pub fn cut(&mut self, wire: usize) {
        if self.wires[wire].cut {
            return;
        }
        self.cuts += 1;
        let notice = [self.now_ns + self.rng.below(30 * NS_PER_MS), self.now_ns + self.rng.below(30 * NS_PER_MS)];
        let wire = &mut self.wires[wire];
        wire.cut = true;
        wire.notice_ns = notice;
    }

    /// The links that an end has.
    pub fn wires_of(&self, end: End) -> Vec<usize> {
        (0..self.wires.len()).filter(|&at| !self.wires[at].cut && self.wires[at].ends.contains(&end)).collect()
    }

    // ---- one step ----

    pub fn step(&mut self) {
        self.now_ns += STEP_NS;
        self.inject();
        self.deliver_views_and_leases();
        self.run_links();
        self.run_store();
        for at in 0..self.nodes.len() {
            if self.nodes[at].alive {
                self.run_node(at);
            }
        }
        for at in 0..self.clients.len() {
            self.run_client(at);
        }
        self.run_reader();
        self.check();
    }

    fn inject(&mut self) {
        let faults = self.faults;
        if faults.cut_once_in > 0 && self.rng.once_in(faults.cut_once_in) && !self.wires.is_empty() {
            let wire = self.rng.below(self.wires.len() as u64) as usize;
            self.cut(wire);
        }
        if faults.move_once_in > 0 && self.rng.once_in(faults.move_once_in) {
            let shard = self.view.shards[self.rng.below(self.view.shards.len() as u64) as usize].shard_id();
            let to = self.rng.below(self.nodes.len() as u64) as usize;
            let worker = self.rng.below(2) as u16;
            self.begin_move(shard, to, worker);
        }
        if faults.lose_once_in > 0 && self.rng.once_in(faults.lose_once_in) {
            let node = self.rng.below(self.nodes.len() as u64) as usize;
            let device = self.rng.below(u64::from(self.devices)) as usize;
            self.lose_device(node, device);
        }
        if faults.lapse_once_in > 0 && self.rng.once_in(faults.lapse_once_in) {
            let node = self.rng.below(self.nodes.len() as u64) as usize;
            self.lapse_until[node] = self.now_ns + (LEASE_MS + 200 + self.rng.below(800)) * NS_PER_MS;
        }
    }

    fn deliver_views_and_leases(&mut self) {
        let now = self.now();
        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            if !node.alive {
                continue;
            }
            while node.views.front().is_some_and(|(due, _)| *due <= now.mono_ns) {
                let (_, view) = node.views.pop_front().expect("seen");
                node.proto.handle_view(now, &view);
            }
            let lapsed = now.mono_ns < self.lapse_until[at];
            if node.renewing && !lapsed && (now.mono_ns / STEP_NS) % 1000 == 1 || now.mono_ns == STEP_NS {
                node.proto.handle_lease(now, now.mono_ns + LEASE_MS * NS_PER_MS, now.wall_ms + LEASE_MS);
            }
        }
        for (at, client) in self.clients.iter_mut().enumerate() {
            while client.views.front().is_some_and(|(due, _)| *due <= now.mono_ns) {
                let (_, view) = client.views.pop_front().expect("seen");
                client.outbound.handle_view(now, &view);
                self.reader.iter_mut().filter(|_| at == 0).for_each(|reader| reader.merger.handle_directory(&view));
            }
        }
    }

    fn link_id(wire: usize, end: usize) -> LinkId {
        LinkId(wire as u64 * 2 + end as u64)
    }

    /// Connections speak all versions in turn.
    fn version(&self, wire: usize) -> u16 {
        if self.long || self.trunks {
            PROTOCOL_MAX
        } else {
            PROTOCOL_MIN + (wire as u16) % (PROTOCOL_MAX - PROTOCOL_MIN + 1)
        }
    }

    fn connect(&mut self, from: End, node: usize) {
        let wire = self.wires.len();
        let later = u64::MAX;
        self.wires.push(Wire {
            ends: [from, End::Node(node)],
            up: [true; 2],
            cut: false,
            notice_ns: [later; 2],
            pipes: Default::default(),
        });
        let now = self.now();
        let identity = match from {
            End::Node(at) => {
                PeerIdentity::Node { node: NodeId(at as u32 + 1), incarnation: Incarnation(self.nodes[at].incarnation) }
            }
            End::Client(at) => PeerIdentity::Client { session: SessionId(self.clients[at].session) },
        };
        let incarnation = Incarnation(self.nodes[node].incarnation);
        let migrates = self.migrations.enabled && matches!(from, End::Node(_));
        let version = if migrates { self.migrations.version } else { self.version(wire) };
        self.nodes[node].proto.link_up(now, Self::link_id(wire, 1), identity, version);
        match from {
            End::Node(at) => {
                let identity = PeerIdentity::Node { node: NodeId(node as u32 + 1), incarnation };
                self.nodes[at].proto.link_up(now, Self::link_id(wire, 0), identity, version);
            }
            End::Client(at) => self.clients[at].outbound.peer_up(now, incarnation, version),
        }
    }

    fn run_links(&mut self) {
        let now = self.now();
        // Clients keep a link to every node.
        for client in 0..self.clients.len() {
            for node in 0..self.nodes.len() {
                let has =
                    self.wires.iter().any(|wire| wire.up[0] && wire.ends == [End::Client(client), End::Node(node)]);
                if !has && self.nodes[node].alive && self.rng.percent(5) {
                    self.connect(End::Client(client), node);
                }
            }
        }
        for at in 0..self.wires.len() {
            for end in 0..2 {
                let of = self.wires[at].ends[end];
                if !self.wires[at].up[end] || matches!(of, End::Node(node) if !self.nodes[node].alive) {
                    continue;
                }
                if self.wires[at].cut {
                    if now.mono_ns >= self.wires[at].notice_ns[end] {
                        self.down(at, end);
                    }
                    continue;
                }
                for lane in [Lane::Data, Lane::Answers, Lane::Bulk] {
                    self.receive(at, end, of, lane);
                }
            }
        }
    }

    fn down(&mut self, wire: usize, end: usize) {
        self.wires[wire].up[end] = false;
        let now = self.now();
        match self.wires[wire].ends[end] {
            End::Node(at) => self.nodes[at].proto.link_down(now, Self::link_id(wire, end)),
            End::Client(at) => {
                let End::Node(node) = self.wires[wire].ends[1 - end] else { return };
                self.clients[at].outbound.peer_down(Incarnation(self.nodes[node].incarnation));
            }
        }
    }

    fn receive(&mut self, wire: usize, end: usize, of: End, lane: Lane) {
        let now = self.now();
        let id = Self::link_id(wire, end);
        while self.wires[wire].up[end] && !self.wires[wire].cut {
            if let End::Node(at) = of
                && lane == Lane::Data
                && !self.nodes[at].proto.can_read_data(now, id)
            {
                return;
            }
            let Some(frame) = self.wires[wire].pipes[end][lane as usize].pop(now.mono_ns) else { return };
            match of {
                End::Node(at) if lane == Lane::Data => {
                    self.nodes[at].proto.handle_read_frame(now, id, frame).expect("peers keep to the protocol");
                }
                End::Node(at) => {
                    self.nodes[at].proto.handle_frame(now, id, lane, &frame.bytes).expect("peers keep to the protocol");
                }
                End::Client(at) => {
                    let End::Node(node) = self.wires[wire].ends[1 - end] else { return };
                    let (peer, frame) = (Incarnation(self.nodes[node].incarnation), frame.bytes);
                    if self.read_published(peer, &frame) {
                        continue;
                    }
                    let (version, client) = (self.version(wire), &mut self.clients[at]);
                    match decode_at(version, &frame).expect("a frame") {
                        Frame::Answers(answers) => {
                            assert_eq!(answers.source, client.outbound.source());
                            client.outbound.handle_answers(now, peer, answers.iter());
                        }
                        Frame::Replies(replies) => {
                            for reply in replies.envelopes() {
                                let (session, _) = reply.to().as_client().expect("to a client");
                                assert_eq!(session.0, client.session, "C11: a reply to another session");
                                client.replies += 1;
                                self.groups.answered.insert(reply.to_key);
                            }
                        }
                        other => panic!("a client got {other:?}"),
                    }
                }
            }
        }
    }

    pub fn send(&mut self, wire: usize, from_end: usize, lane: Lane, frame: Vec<u8>) {
        if self.wires[wire].cut {
            return;
        }
        let due = self.delay();
        self.wires[wire].pipes[1 - from_end][lane as usize].push(due, frame);
    }

    fn run_node(&mut self, at: usize) {
        let now = self.now();
        let node = &mut self.nodes[at];
        for (index, device) in node.devices.iter_mut().enumerate() {
            let (at, index) = (index, DeviceIndex(index as u16));
            match node.back_ns[at] {
                Some(back_ns) if now.mono_ns < back_ns => continue,
                Some(_) => {
                    node.back_ns[at] = None;
                    node.proto.device_back(now, index);
                }
                None => {}
            }
            device.step(now.mono_ns, now.wall_ms, &mut self.rng, &mut self.checker);
            let done = device.done();
            let room = node.proto.can_take_egress(now);
            let egress = device.take_egress(room);
            let lost = node.proto.ledger.lost;
            device.hand_over(&mut node.proto, now, index, &egress);
            assert_eq!(node.proto.ledger.lost, lost, "C3: a worker sends to egress what it can send directly");
            // Egress comes before the flush or the count of finished messages that followed it.
            if device.egress_len() == 0 {
                device.pieces.drain(..).for_each(|(shard, piece)| node.proto.handle_captured_piece(shard, piece));
                device.images.drain(..).for_each(|(shard, image)| node.proto.handle_captured(index, shard, image));
                while let Some(status) = device.poll_status() {
                    node.proto.handle_status(now, index, status);
                }
                for (worker, total) in done.into_iter().enumerate() {
                    node.proto.handle_ingress_done(now, index, WorkerIndex(worker as u16), total);
                }
            }
        }
        if node.proto.poll_timeout().is_some_and(|at_ns| at_ns <= now.mono_ns) {
            node.proto.handle_timeout(now);
        }
        self.act(at);
        let node = &mut self.nodes[at];
        for (index, device) in node.devices.iter_mut().enumerate() {
            let mut batch = ringfleet_runs::Queue::default();
            node.proto.poll_ingress(DeviceIndex(index as u16), &mut batch, 1000);
            device.push(&batch.iter().collect::<Vec<_>>());
        }
    }

    fn act(&mut self, at: usize) {
        let now = self.now();
        while let Some(action) = self.nodes[at].proto.poll_action(now) {
            match action {
                Action::Send { link, lane, frame } => {
                    let (wire, end) = ((link.0 / 2) as usize, (link.0 % 2) as usize);
                    assert_eq!(self.wires[wire].ends[end], End::Node(at));
                    self.send(wire, end, lane, frame);
                }
                Action::SendRows { link, rows } => {
                    rows.for_each(|frame| self.send((link.0 / 2) as usize, (link.0 % 2) as usize, Lane::Data, frame));
                }
                Action::Connect { incarnation, addr, .. } => {
                    let to: usize = addr.parse().expect("an index");
                    if self.nodes[to].alive && self.rng.percent(70) {
                        self.connect(End::Node(at), to);
                    } else {
                        self.nodes[at].proto.connect_failed(now, incarnation);
                    }
                }
                Action::Close { link, .. } => {
                    let (wire, end) = ((link.0 / 2) as usize, (link.0 % 2) as usize);
                    self.wires[wire].up[end] = false;
                    if !self.wires[wire].cut {
                        self.wires[wire].cut = true;
                        self.wires[wire].notice_ns = [self.now_ns + NS_PER_MS; 2];
                    }
                }
                Action::Device { device, control } => self.nodes[at].devices[usize::from(device.0)].submit(control),
                Action::Restore { device, shard, epoch, image, timers } => {
                    self.nodes[at].devices[usize::from(device.0)].restore(shard, epoch, image, timers);
                }
                Action::ReportMigration(report) => self.migration_reported(report),
                Action::ReportReleased { shard, epoch } => self.released(shard, epoch.0),
                Action::ReportDevice { device, generation, up } => self.device_changed(at, device, generation, up),
                Action::ReportRouted { .. } => {}
                Action::ReportApplied { index } => self.nodes[at].applied = index,
                Action::NeedView { .. } => {}
                Action::AssignFailed { shard, .. } => panic!("{shard} could not be assigned"),
                Action::Fenced => self.nodes[at].alive = false,
            }
        }
    }

    fn run_client(&mut self, at: usize) {
        let now = self.now();
        self.clients[at].outbound.handle_timeout(now);
        while !self.clients[at].is_away {
            let mut frame = Vec::new();
            let Some(peer) = self.clients[at].outbound.poll_frame(0, &mut frame) else { break };
            let node = self.nodes.iter().position(|node| node.incarnation == peer.0).expect("a node");
            let wire =
                self.wires.iter().rposition(|wire| wire.up[0] && wire.ends == [End::Client(at), End::Node(node)]);
            self.send(wire.expect("up"), 0, Lane::Data, frame);
        }
        while let Some(event) = self.clients[at].outbound.poll_event() {
            let give_up = self.rng.percent(self.faults.give_up_percent);
            let client = &mut self.clients[at];
            match event {
                OutboundEvent::Handled { count, .. } | OutboundEvent::HandledInTrunk { count } => {
                    client.handled += count
                }
                OutboundEvent::Busy { shard, index } => {
                    client.busy += 1;
                    if give_up && let Ok(first) = client.outbound.give_up(shard, index) {
                        client.taken_back += 1 + u64::from(first.following_slots());
                    }
                }
                OutboundEvent::Moved { .. } => {}
                OutboundEvent::Lost { messages, .. } => client.lost += whole(&messages),
            }
        }
    }

    // ---- checks ----

    fn check(&mut self) {
        for node in self.nodes.iter().filter(|node| node.alive) {
            let ledger = node.proto.ledger();
            assert_eq!(ledger.arrived(), ledger.accounted(), "C7 at incarnation {}: {ledger:?}", node.incarnation);
            let bound = self.outbound.total_max + 4 * ringfleet_proto::limits::EGRESS_RESERVE;
            assert!(ledger.outbound_now <= bound as u64, "C9: {} wait outbound", ledger.outbound_now);
        }
        for client in &self.clients {
            let waiting = client.outbound.stats().queued_now;
            assert_eq!(client.enqueued, client.handled + client.lost + client.taken_back + waiting, "C7 at a client");
        }
        assert!(self.checker.violations.is_empty(), "C3: {:?}", self.checker.violations);
    }

    pub fn is_quiet(&self) -> bool {
        let nodes = self.nodes.iter().filter(|node| node.alive).all(|node| {
            let ledger = node.proto.ledger();
            ledger.outbound_now == 0
                && ledger.pending_now == 0
                && node.devices.iter().all(|device| device.in_flight() == 0)
                && node.views.is_empty()
                && self.view.migrations.is_empty()
                && node.applied == self.view.index
                && node.back_ns.iter().all(Option::is_none)
        });
        nodes && self.clients.iter().all(|client| client.outbound.stats().queued_now == 0) && self.moving.is_empty()
    }

    /// Removes all faults and demands that everything ends.
    pub fn settle(&mut self) {
        let calm = Faults {
            cut_once_in: 0,
            refuse_percent: 0,
            move_once_in: 0,
            give_up_percent: 0,
            lapse_once_in: 0,
            lose_once_in: 0,
            ..self.faults
        };
        self.faults = calm;
        for node in &mut self.nodes {
            node.devices.iter_mut().for_each(|device| device.refuse_percent = 0);
        }
        for _ in 0..200_000 {
            self.step();
            if self.is_quiet() {
                return;
            }
        }
        let state: Vec<_> = self.nodes.iter().map(|node| (node.applied, node.proto.ledger())).collect();
        panic!("not quiet 40 s after the last fault: view {} {state:#?}", self.view.index);
    }

    /// C7 over a cluster whose nodes are all alive and quiet.
    pub fn assert_conserved(&self) {
        let [sent, ended, lost] = self.buried;
        let (mut left, mut right) = (sent, ended + lost);
        for node in &self.nodes {
            let ledger = node.proto.ledger();
            left += ledger.client_in + ledger.node_in - ledger.taken_back;
            right += ledger.replies_out + ledger.node_out + ledger.dead_total() + ledger.lost_total();
            (left, right) = (left + ledger.timers_captured, right + ledger.timers_restored);
            for device in &node.devices {
                left += device.sent;
                right += device.handled + device.dead;
            }
        }
        assert_eq!(left, right, "C7: sent and accepted = handled, replied, dead-lettered and lost");
    }

    pub fn lost(&self) -> u64 {
        let nodes: u64 = self.nodes.iter().map(|node| node.proto.ledger().lost_total()).sum();
        nodes + self.clients.iter().map(|client| client.lost).sum::<u64>()
    }

    pub fn sum(&self, of: impl Fn(&crate::Ledger) -> u64) -> u64 {
        self.nodes.iter().map(|node| of(&node.proto.ledger())).sum()
    }
}

pub fn shard_of(target: ActorId) -> ShardId {
    let index = ringfleet_abi::KeySpace::Hashed.shard_of(SHARDS, target.key).expect("hashed");
    ShardId::new(target.set, index)
}

impl Net {
    /// Cuts a wire if it is between two nodes; both ends notice at once.
    pub fn cut_between_nodes(&mut self, wire: usize) {
        let wire = &mut self.wires[wire];
        if matches!(wire.ends, [End::Node(_), End::Node(_)]) {
            wire.cut = true;
            wire.notice_ns = [self.now_ns; 2];
        }
    }
}
