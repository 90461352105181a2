//! What threads do with what they share. Compiled once per set of primitives.

use std::mem::offset_of;
use std::ptr::without_provenance_mut;
use std::sync::Arc;
use std::sync::atomic::Ordering as Real;
use std::task::{Wake, Waker};

use loom::sync::{Condvar, Mutex, atomic as explored};
use loom::thread;
use ringfleet_abi::{Envelope, WorkerCounters, WorkerIndex};
use ringfleet_kernels::layout::HostPage;
use ringfleet_kernels::{Geometry, bell};

use super::carrier::{Carrier, Words, show_done};
use super::counters::CountersPage;
use super::parker::{Parker, publish_fence};
use super::port::{EgressPort, IngressPort, set_lease, word32, word64};
use super::rings::{Receiver, Ring, Sender};
use super::shape::Shape;
use super::shared::SharedMap;
use crate::loom::FewCounters;
use crate::loom::memory::{HostMemory, HostPart, expect_order, lay32, lay64, leave_out};

/// The token by which a thread is unparked. Loom's own is lost where a lock comes between (`Mutex::release_lock` makes whoever wants the lock
/// runnable, and forgets that it was unparked).
#[derive(Default)]
struct Token {
    given: Mutex<bool>,
    changed: Condvar,
}

impl Token {
    fn park(&self) {
        let mut given = self.given.lock().expect("no panic");
        while !std::mem::take(&mut *given) {
            given = self.changed.wait(given).expect("no panic");
        }
    }
}

impl Wake for Token {
    fn wake(self: Arc<Self>) {
        *self.given.lock().expect("no panic") = true;
        self.changed.notify_one();
    }
}

/// Sleeps until `done` as a worker does, without the limit that a worker's sleep has: a wake-up that is lost is a deadlock.
fn sleep_until(place: &Parker, token: &Token, mut done: impl FnMut() -> bool) {
    while !done() {
        place.lie_down();
        if done() {
            place.stay_up();
            return;
        }
        token.park();
        place.stay_up();
    }
}

/// Names a new token as what wakes whoever sleeps here.
fn settle(place: &Parker) -> Arc<Token> {
    let token = Arc::new(Token::default());
    place.settle(&token.clone().into());
    token
}

/// One publishes, the other one sleeps until it sees that.
pub fn one_wakes_a_sleeper() {
    let shared = Arc::new((Parker::default(), explored::AtomicU64::new(0)));
    let theirs = shared.clone();
    let sleeper = thread::spawn(move || {
        let token = settle(&theirs.0);
        sleep_until(&theirs.0, &token, || theirs.1.load(Real::Acquire) == 1);
    });
    shared.1.store(1, Real::Release);
    publish_fence();
    shared.0.wake();
    sleeper.join().expect("the sleeper");
}

/// Two publish to one sleeper; each wakes it, or leaves that to the other one.
pub fn two_wake_a_sleeper() {
    let shared = Arc::new((Parker::default(), [explored::AtomicU64::new(0), explored::AtomicU64::new(0)]));
    let publish = |shared: Arc<(Parker, [explored::AtomicU64; 2])>, at: usize| {
        shared.1[at].store(1, Real::Release);
        publish_fence();
        shared.0.wake();
    };
    let theirs = shared.clone();
    let other = thread::spawn(move || publish(theirs, 1));
    let theirs = shared.clone();
    let sleeper = thread::spawn(move || {
        let token = settle(&theirs.0);
        sleep_until(&theirs.0, &token, || theirs.1.iter().all(|word| word.load(Real::Acquire) == 1));
    });
    publish(shared, 0);
    other.join().expect("the other one");
    sleeper.join().expect("the sleeper");
}

/// Each sleeps until it is its turn: both are woken and wake.
pub fn two_take_turns(turns: u64) {
    let shared = Arc::new(([Parker::default(), Parker::default()], explored::AtomicU64::new(0)));
    let play = move |shared: Arc<([Parker; 2], explored::AtomicU64)>, me: u64| {
        let mut mine = me;
        let token = settle(&shared.0[me as usize]);
        while mine < turns {
            sleep_until(&shared.0[me as usize], &token, || shared.1.load(Real::Acquire) == mine);
            shared.1.store(mine + 1, Real::Release);
            publish_fence();
            shared.0[1 - me as usize].wake();
            mine += 2;
        }
    };
    let theirs = shared.clone();
    let other = thread::spawn(move || play(theirs, 1));
    play(shared, 0);
    other.join().expect("the other one");
}

/// The sleeper is polled as a task, by one executor after another: it lies down with another waker than before, while it is being woken.
pub fn a_sleeper_changes_its_waker() {
    struct Count(explored::AtomicU64);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Real::AcqRel);
        }
    }
    let shared = Arc::new((Parker::default(), explored::AtomicU64::new(0)));
    let counts = [(); 2].map(|()| Arc::new(Count(explored::AtomicU64::new(0))));
    let theirs = shared.clone();
    let publisher = thread::spawn(move || {
        theirs.1.store(1, Real::Release);
        publish_fence();
        theirs.0.wake();
    });
    let mut seen = false;
    for count in &counts {
        shared.0.settle(&count.clone().into());
        shared.0.lie_down();
        seen = shared.1.load(Real::Acquire) == 1;
        if seen {
            break;
        }
    }
    publisher.join().expect("the publisher");
    let woken = counts[1].0.load(Real::Acquire);
    // Woken under its first name it would be woken where nobody sleeps; but then it sees the news when it lies down anew.
    assert!(seen || woken == 1, "a lost wake-up");
}

/// A worker that publishes egress, then its counters, twice; and its egress.
fn publish_twice() -> (Arc<(CountersPage, explored::AtomicU64)>, thread::JoinHandle<()>) {
    let shared = Arc::new((CountersPage::default(), explored::AtomicU64::new(0)));
    let theirs = shared.clone();
    let worker = thread::spawn(move || {
        for n in 1..=2 {
            theirs.1.store(n, Real::Relaxed);
            theirs.0.publish(&FewCounters { ingress_done: n, handled: n, sent: 2 * n });
        }
    });
    (shared, worker)
}

/// Whoever sees the count finds the egress (C3, C4).
pub fn a_count_is_published_behind_egress() {
    let (shared, worker) = publish_twice();
    let done = shared.0.ingress_done();
    assert!(shared.1.load(Real::Relaxed) >= done, "C3: acknowledged before its verdict is there");
    worker.join().expect("the worker");
}

/// Whoever sees the count sees no counter that is older (C7).
pub fn a_count_is_published_behind_the_other_counters() {
    let (shared, worker) = publish_twice();
    let (first, second) = (shared.0.read(), shared.0.read());
    for read in [first, second] {
        assert!(read.handled >= read.ingress_done && read.sent >= 2 * read.ingress_done, "C7: older than its count");
    }
    assert!(second.ingress_done >= first.ingress_done, "C7: a count that falls");
    worker.join().expect("the worker");
}

/// Where nothing is: addresses are names here.
fn part(number: usize, bytes: usize) -> HostPart {
    HostPart::new(without_provenance_mut((number + 1) << 20), bytes)
}

/// Words exist from the begin on, for both sides.
fn lay_ring(ring: HostPart, slots: usize) {
    lay32(ring.at::<u32>(0).addr(), 33);
    lay64(ring.at::<u64>(256 / 8).addr(), slots * 8);
}

/// Words of slots are read after they were written and written after they were read, whatever was stored in them: tail and head order that.
fn expect_order_of_slots(ring: HostPart, slots: usize) {
    let at = ring.at::<u64>(256 / 8).addr();
    expect_order(at..at + slots * 64);
}

/// Controls, or statuses, through a ring of two slots.
pub fn words_through_a_small_ring(count: u64) {
    const SLOTS: usize = 2;
    let ring = part(0, 256 + SLOTS * 64);
    expect_order_of_slots(ring, SLOTS);
    lay_ring(ring, SLOTS);
    let (mut sender, mut receiver) =
        (Sender::new(Ring::new(ring, SLOTS as u32)), Receiver::new(Ring::new(ring, SLOTS as u32)));
    let taker = thread::spawn(move || {
        let mut next = 0;
        while next < count {
            match receiver.pop().expect("a position that can be") {
                Some(word) => {
                    assert_eq!(word, [next + 7; 8], "C3: whole and in order");
                    next += 1;
                }
                None => thread::yield_now(),
            }
        }
        assert_eq!(receiver.pop(), Ok(None));
    });
    let mut next = 0;
    while next < count {
        if sender.push(&[next + 7; 8]).expect("a position that can be") {
            next += 1;
        } else {
            thread::yield_now();
        }
    }
    taker.join().expect("the taker");
}

/// What the receiver reads was sent before it started: only the ordering of the head matters.
pub fn words_are_overwritten_after_they_were_read() {
    const SLOTS: usize = 1;
    let ring = part(0, 256 + SLOTS * 64);
    expect_order_of_slots(ring, SLOTS);
    lay_ring(ring, SLOTS);
    let (mut sender, mut receiver) = (Sender::new(Ring::new(ring, 1)), Receiver::new(Ring::new(ring, 1)));
    assert_eq!(sender.push(&[7; 8]), Ok(true));
    let taker = thread::spawn(move || assert_eq!(receiver.pop(), Ok(Some([7; 8])), "overwritten while it was read"));
    if sender.push(&[8; 8]).expect("a position that can be") {
        // The second has only the sender: what it overwrote had been read.
    }
    taker.join().expect("the taker");
}

const SMALL: Shape =
    Shape { workers: 1, host_ingress_slots: 2, ingress_slots: 2, egress_slots: 2, control_slots: 2, status_slots: 2 };

/// A device process that sees a wish sees what happened before the agent asked.
pub fn a_wish_is_seen_behind_what_happened_before_it() {
    let map = Arc::new(SharedMap::create(SMALL).expect("memory"));
    lay32(map.whole().0.addr() + map.shape().parts().header.at, 33);
    let truth = Arc::new(explored::AtomicU64::new(0));
    let (theirs, their_truth) = (map.clone(), truth.clone());
    let process = thread::spawn(move || {
        if theirs.counters_wish().is_some() {
            assert_eq!(
                their_truth.load(Real::Relaxed),
                1,
                "C7: counters that are older than the wish that they answer"
            );
        }
    });
    truth.store(1, Real::Relaxed);
    map.ask_counters();
    process.join().expect("the process");
}

/// The agent asks for counters and waits for the answer; what happened before it asked is in them.
pub fn counters_answer_a_wish(rounds: u64) {
    let map = Arc::new(SharedMap::create(SMALL).expect("memory"));
    let page = map.whole().0.addr() + map.shape().parts().counters.at;
    // The wish and its answer order them: nobody writes while the agent reads.
    expect_order(page..page + size_of::<WorkerCounters>());
    lay32(map.whole().0.addr() + map.shape().parts().header.at, 33);
    lay64(page, size_of::<WorkerCounters>() / 8);
    let truth = Arc::new(explored::AtomicU64::new(0));
    let (theirs, their_truth) = (map.clone(), truth.clone());
    let process = thread::spawn(move || {
        let mut answered = 0;
        while answered < rounds {
            let Some(wish) = theirs.counters_wish() else {
                thread::yield_now();
                continue;
            };
            let handled = their_truth.load(Real::Relaxed);
            theirs.write_counters(WorkerIndex(0), &WorkerCounters { handled, ..WorkerCounters::default() });
            theirs.counters_answer(wish);
            answered += 1;
        }
    });
    for round in 1..=rounds {
        truth.store(round, Real::Relaxed);
        map.ask_counters();
        while map.counters_are_old() {
            thread::yield_now();
        }
        let handled = map.read_counters(WorkerIndex(0)).handled;
        assert_eq!(handled, round, "C7: counters that are older than the wish that they answer");
    }
    process.join().expect("the process");
}

/// A host's memory as ports see it.
#[derive(Clone, Copy)]
struct Host;

// SAFETY: addresses are names.
unsafe impl HostMemory for Host {
    fn host_page(&self) -> HostPart {
        part(1, size_of::<HostPage>())
    }
    fn host_ingress(&self) -> HostPart {
        part(2, 4096)
    }
    fn host_dest(&self) -> HostPart {
        part(3, 4096)
    }
    fn egress(&self) -> HostPart {
        part(4, 4096)
    }
}

fn geometry(workers: u32) -> Geometry {
    Geometry { workers, ingress_slots: 4, egress_slots: 2, ..Geometry::for_multiprocessors(1) }
}

/// Words of the page from the field at `offset` on are of no interest.
fn leave_out_words(offset: usize, bytes: usize) {
    let at = Host.host_page().at::<u8>(0).addr() + offset;
    leave_out(at..at + bytes);
}

/// The words and slots that the scenarios with ports use.
fn lay_host() {
    let page = Host.host_page().at::<u8>(0).addr();
    let word32s = [
        offset_of!(HostPage, ingress_tail),
        offset_of!(HostPage, ingress_head),
        offset_of!(HostPage, bell_position),
        offset_of!(HostPage, bell_dest),
        offset_of!(HostPage, egress_bell_position),
        offset_of!(HostPage, egress_bell_worker),
    ];
    word32s.into_iter().for_each(|offset| lay32(page + offset, 1));
    lay32(page + offset_of!(HostPage, egress_tail), 2);
    lay32(page + offset_of!(HostPage, egress_head), 2);
    for bell in [offset_of!(HostPage, bell), offset_of!(HostPage, egress_bell)] {
        lay64(page + bell, 8);
    }
    for check in [offset_of!(HostPage, bell_check), offset_of!(HostPage, egress_bell_check)] {
        lay64(page + check, 1);
    }
    for at in 0..4 {
        Host.egress().at::<Envelope>(at).lay();
        Host.host_ingress().at::<Envelope>(at).lay();
        Host.host_dest().at::<u32>(at).lay();
    }
}

/// The `n`-th message.
fn message(n: u64) -> Envelope {
    Envelope { to_key: n + 1, from_key: !n, hlc: 5, ..Envelope::default() }
}

/// The agent sends a control and then writes the lease; a device process that has read that lease finds the control (C2).
pub fn a_control_is_found_behind_the_lease_that_followed_it() {
    let ring = part(0, 256 + 2 * 64);
    leave_out(ring.at::<u8>(256 + 16).addr()..ring.at::<u8>(256 + 63).addr() + 1);
    lay_ring(ring, 2);
    lay64(Host.host_page().at::<u8>(0).addr() + offset_of!(HostPage, lease_deadline_ns), 1);
    let mut receiver = Receiver::new(Ring::new(ring, 2));
    let process = thread::spawn(move || {
        if Words::read(&Host).lease_ns == 9 {
            assert_eq!(receiver.pop(), Ok(Some([7; 8])), "C2: a lease without what was said before it");
        }
    });
    assert_eq!(Sender::new(Ring::new(ring, 2)).push(&[7; 8]), Ok(true));
    set_lease(&Host, 9);
    process.join().expect("the process");
}

/// How the router takes what the host has published (`device/router.cuh`).
struct Router {
    head: u32,
    believes: bool,
}

impl Router {
    /// The next envelope and its place, by the bell or by the slot.
    fn take(&mut self) -> Option<(Envelope, u32)> {
        let tail = word32(&Host, offset_of!(HostPage, ingress_tail)).load(Real::Relaxed);
        let position = word32(&Host, offset_of!(HostPage, bell_position)).load(Real::Relaxed);
        let dest = word32(&Host, offset_of!(HostPage, bell_dest)).load(Real::Relaxed);
        let check = word64(&Host, offset_of!(HostPage, bell_check)).load(Real::Relaxed);
        let words: [u64; 8] =
            std::array::from_fn(|k| word64(&Host, offset_of!(HostPage, bell) + k * 8).load(Real::Relaxed));
        if tail == self.head {
            return None;
        }
        let whole = position == self.head && (self.believes || bell::check(position, dest, &words) == check);
        let taken = if tail.wrapping_sub(self.head) == 1 && whole {
            (bytemuck::cast(words), dest)
        } else {
            loom::sync::atomic::fence(Real::Acquire);
            let at = (self.head & 1) as usize;
            // SAFETY: a published slot.
            unsafe { (Host.host_ingress().at::<Envelope>(at).read(), Host.host_dest().at::<u32>(at).read()) }
        };
        self.head += 1;
        // The router's fence and store.
        word32(&Host, offset_of!(HostPage, ingress_head)).store(self.head, Real::Release);
        Some(taken)
    }
}

/// The host publishes `count` envelopes one by one through two slots; a router takes them. With `bells` the words of the bell are explored,
/// otherwise it is never heard and only the slots are.
fn through_the_host_ring(count: u64, bells: bool, believes: bool) {
    // One word of the envelope, its position and its check are enough to see a bell that is torn.
    leave_out_words(offset_of!(HostPage, bell) + 8, 56);
    leave_out_words(offset_of!(HostPage, bell_dest), 4);
    leave_out_words(offset_of!(HostPage, ingress_done), 8);
    if !bells {
        leave_out_words(offset_of!(HostPage, bell), 64);
        leave_out_words(offset_of!(HostPage, bell_position), 16);
    }
    lay_host();
    let router = thread::spawn(move || {
        let mut router = Router { head: 0, believes };
        let mut next = 0;
        while next < count {
            let Some((envelope, dest)) = router.take() else {
                thread::yield_now();
                continue;
            };
            assert_eq!((envelope, dest), (message(next), next as u32), "C3: whole and in order");
            next += 1;
        }
    });
    let mut port = IngressPort::new(&geometry(1), 2);
    let mut next = 0;
    while next < count {
        if port.push(&Host, WorkerIndex(0), &message(next)) {
            port.publish(&Host);
            next += 1;
        } else {
            assert!(!port.is_broken());
            thread::yield_now();
        }
    }
    router.join().expect("the router");
}

pub fn ingress_by_slots() {
    through_the_host_ring(3, false, false);
}

pub fn ingress_by_bells(count: u64, believes: bool) {
    through_the_host_ring(count, true, believes);
}

/// How a worker of a kernel sends to the host (`device/alone.cuh`): the slot, the bell if the message is alone, and behind a fence the tail.
struct Worker {
    number: u32,
    tail: u32,
    ring_bell: bool,
}

impl Worker {
    fn send(&mut self, envelope: &Envelope) {
        let head = word32(&Host, offset_of!(HostPage, egress_head) + self.number as usize * 4);
        // The free room is known from an acquire.
        while self.tail - head.load(Real::Acquire) >= 2 {
            thread::yield_now();
        }
        let at = (self.number * 2 + (self.tail & 1)) as usize;
        // SAFETY: a slot that the host has given back.
        unsafe { Host.egress().at::<Envelope>(at).write(*envelope) };
        if self.ring_bell {
            let words: [u64; 8] = bytemuck::cast(*envelope);
            for (k, word) in words.iter().enumerate() {
                word64(&Host, offset_of!(HostPage, egress_bell) + k * 8).store(*word, Real::Relaxed);
            }
            word32(&Host, offset_of!(HostPage, egress_bell_position)).store(self.tail, Real::Relaxed);
            word32(&Host, offset_of!(HostPage, egress_bell_worker)).store(self.number, Real::Relaxed);
            let check = bell::check(self.tail, self.number, &words);
            word64(&Host, offset_of!(HostPage, egress_bell_check)).store(check, Real::Relaxed);
        }
        self.tail += 1;
        loom::sync::atomic::fence(Real::Release);
        word32(&Host, offset_of!(HostPage, egress_tail) + self.number as usize * 4).store(self.tail, Real::Relaxed);
    }
}

/// A worker says something of a message and then counts it: the host, which looks at the count first, finds what was said (C3, C4).
pub fn a_count_is_told_behind_egress() {
    leave_out_words(offset_of!(HostPage, egress_bell), 64);
    leave_out_words(offset_of!(HostPage, egress_bell_position), 16);
    lay_host();
    lay64(Host.host_page().at::<u8>(0).addr() + offset_of!(HostPage, ingress_done), 1);
    let mut ingress = IngressPort::new(&geometry(1), 2);
    assert!(ingress.push(&Host, WorkerIndex(0), &message(0)));
    let worker = thread::spawn(|| {
        Worker { number: 0, tail: 0, ring_bell: false }.send(&message(0));
        word64(&Host, offset_of!(HostPage, ingress_done)).store(1, Real::Release);
    });
    if ingress.done(&Host, WorkerIndex(0)) == 1 {
        let mut out = [Envelope::default(); 2];
        let taken = EgressPort::new(&geometry(1)).poll(&Host, &mut out);
        assert_eq!((taken, out[0]), (1, message(0)), "C3: acknowledged before its verdict is there");
    }
    worker.join().expect("the worker");
}

/// `workers` workers send `count` messages each to the host, which takes them by bells and by tails.
pub fn egress(workers: u32, count: u64, ring_bells: bool) {
    leave_out_words(offset_of!(HostPage, egress_bell) + 8, 56);
    if workers == 1 {
        leave_out_words(offset_of!(HostPage, egress_bell_worker), 4);
    }
    if !ring_bells {
        leave_out_words(offset_of!(HostPage, egress_bell), 64);
        leave_out_words(offset_of!(HostPage, egress_bell_position), 16);
    }
    lay_host();
    let threads: Vec<_> = (0..workers)
        .map(|number| {
            thread::spawn(move || {
                let mut worker = Worker { number, tail: 0, ring_bell: ring_bells };
                (0..count).for_each(|n| worker.send(&message(u64::from(number) << 32 | n)));
            })
        })
        .collect();
    let mut port = EgressPort::new(&geometry(workers));
    let mut next = vec![0; workers as usize];
    while next.iter().sum::<u64>() < count * u64::from(workers) {
        let mut out = [Envelope::default(); 2];
        let taken = port.poll(&Host, &mut out);
        assert!(!port.is_broken());
        for envelope in &out[..taken] {
            let n = envelope.to_key - 1;
            let next = &mut next[(n >> 32) as usize];
            assert_eq!(*envelope, message(n & !0xffff_ffff | *next), "C3: whole and in order, once");
            *next += 1;
        }
        if taken == 0 {
            thread::yield_now();
        }
    }
    threads.into_iter().for_each(|thread| thread.join().expect("a worker"));
    let mut out = [Envelope::default(); 2];
    assert_eq!(port.poll(&Host, &mut out), 0, "nothing beyond what was sent");
}

/// The words that a carrier uses; it rings and hears no bell.
fn lay_carried() {
    for bell in [offset_of!(HostPage, bell), offset_of!(HostPage, egress_bell)] {
        leave_out_words(bell, 64);
    }
    for beside in [offset_of!(HostPage, bell_position), offset_of!(HostPage, egress_bell_position)] {
        leave_out_words(beside, 16);
    }
    lay_host();
    lay64(Host.host_page().at::<u8>(0).addr() + offset_of!(HostPage, ingress_done), 1);
}

/// The agent sends three envelopes through two slots to a device process of threads.
pub fn ingress_to_a_carrier() {
    lay_carried();
    let process = thread::spawn(|| {
        let (mut carrier, mut taken) = (Carrier::new(SMALL), Vec::new());
        while taken.len() < 3 {
            let take = |_, envelope: &Envelope, _| {
                taken.push(*envelope);
                true
            };
            if !carrier.take_ingress(&Host, Words::read(&Host), take).expect("a position that can be") {
                thread::yield_now();
            }
        }
        assert_eq!(taken, [0, 1, 2].map(message), "C3: whole and in order");
    });
    let mut port = IngressPort::new(&geometry(1), SMALL.host_ingress_slots);
    for n in 0..3 {
        while !port.push(&Host, WorkerIndex(0), &message(n)) {
            thread::yield_now();
        }
        port.publish(&Host);
    }
    process.join().expect("the process");
}

/// Such a process sends three envelopes through two slots, and then counts the message that caused them.
pub fn egress_of_a_carrier() {
    lay_carried();
    let all = [0, 1, 2].map(message);
    let mut ingress = IngressPort::new(&geometry(1), SMALL.host_ingress_slots);
    assert!(ingress.push(&Host, WorkerIndex(0), &message(0)));
    let process = thread::spawn(move || {
        let (mut carrier, mut left) = (Carrier::new(SMALL), &all[..]);
        while !left.is_empty() {
            match carrier.put_egress(&Host, WorkerIndex(0), |room| &left[..room.min(left.len())]) {
                Ok(0) => thread::yield_now(),
                put => left = &left[put.expect("a position that can be")..],
            }
        }
        show_done(&Host, WorkerIndex(0), 1);
    });
    let (mut port, mut taken) = (EgressPort::new(&geometry(1)), Vec::new());
    while taken.len() < all.len() {
        let (done, mut out) = (ingress.done(&Host, WorkerIndex(0)), [Envelope::default(); 2]);
        let count = port.poll(&Host, &mut out);
        taken.extend_from_slice(&out[..count]);
        assert!(done == 0 || taken.len() == all.len(), "C3: acknowledged before its verdict is there");
        if count == 0 {
            thread::yield_now();
        }
    }
    assert_eq!(taken, all, "C3: whole and in order");
    process.join().expect("the process");
}
