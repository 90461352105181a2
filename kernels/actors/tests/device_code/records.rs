//! Long messages, strings, vectors, padding, topics, broadcasts, deferred replies and fault sites.

use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::{StateSlot, TestRuntime, drive};
use ringfleet_actor::{ActorId, AnyBehaviour, Envelope, Fault, Flags, Plain, SetId, TypeDescriptor};

use super::compare::{compare, compare_streams};
use super::host::Stream;

#[plain]
#[repr(u8)]
#[derive(Debug, Default)]
pub enum Side {
    #[default]
    Buy,
    Sell,
}

#[message]
#[derive(Debug, Default, PartialEq)]
pub struct Offer {
    firm: bool,
    price: u64,
    side: Side,
    who: BoundedString<5>,
}

#[message]
#[derive(Debug, Default, PartialEq)]
pub struct Batch {
    op: u8,
    note: BoundedString<20>,
    at: u8,
    offers: BoundedVec<Offer, 3>,
    weights: BoundedVec<f32, 2>,
    flags: [bool; 2],
}

/// As long as a message can be.
#[message]
#[derive(Debug, Default, PartialEq)]
pub struct Page {
    text: BoundedString<510>,
}

#[message]
#[derive(Debug, Default, PartialEq)]
pub struct Top {
    best: Offer,
    count: u32,
}

#[message]
pub struct Wait {}

#[message]
pub struct Handoff {
    to: ReplyTo,
}

#[message]
pub struct Close {
    price: u64,
}

const OFFERS: Topic<Offer> = Topic::new("test.offers");
const PAGES: Topic<Page> = Topic::new("test.pages");
const OREGON: &str = "OR";

#[actor(name = "test.book", max_sends = 6)]
#[derive(Default)]
pub struct Book {
    open: bool,
    offers: BoundedVec<Offer, 6>,
    log: BoundedString<33>,
    top: Top,
    weights: BoundedVec<f32, 4>,
    rows: [BoundedVec<u16, 3>; 2],
    waiting: BoundedVec<ReplyTo, 2>,
    sum: u64,
}

#[handlers]
impl Book {
    fn on_offer(&mut self, m: &Offer, ctx: &mut Ctx) {
        let at = self.offers.iter().position(|offer| offer.price < m.price).unwrap_or(self.offers.len());
        if self.offers.is_full() {
            self.offers.pop();
        }
        self.offers.insert(at.min(self.offers.len()), Offer { firm: m.firm || self.open, ..*m });
        self.top = Top { best: self.offers[0], count: self.offers.len() as u32 };
        ctx.publish(OFFERS, m);
        ctx.reply(&self.top);
    }

    fn on_batch(&mut self, m: &Batch, ctx: &mut Ctx) {
        let at = m.at as usize % 4;
        match m.op % 12 {
            0 => {
                for offer in &m.offers {
                    self.open = self.offers.try_push(*offer) && m.flags[1];
                    self.note(offer);
                }
            }
            1 => self.offers.retain(|offer| offer.firm != m.flags[0]),
            2 => {
                for (rank, offer) in self.offers.iter_mut().enumerate() {
                    offer.price ^= rank as u64;
                    offer.who = "é".into();
                }
            }
            3 if at < self.offers.len() + 1 => {
                let removed = if m.flags[0] { self.offers.remove(at) } else { self.offers.swap_remove(at) };
                ctx.publish(OFFERS, &removed);
            }
            4 => {
                self.weights.truncate(at);
                for weight in m.weights {
                    self.weights.push(weight / weight);
                }
                self.open = self.weights.contains(&1.0);
            }
            5 => {
                let row = &mut self.rows[at / 2];
                row.push(m.at as u16);
                row[0] += 1;
                for cell in self.rows[at % 2].iter() {
                    self.sum += u64::from(*cell);
                }
            }
            6 => self.log.push_str(&m.note),
            7 => {
                for offer in m.offers.iter() {
                    self.sum = self.sum << 8 | Self::traits(&m.note, offer);
                }
                for byte in self.log.bytes() {
                    self.sum ^= byte as u64;
                }
                self.log.clear();
            }
            8 => {
                let Some(last) = self.offers.last() else { return };
                let first = m.offers.first().unwrap_or(Offer::default());
                self.open = self.offers.contains(&first) || m.offers.get(at).is_none() && last != first;
            }
            9 => {
                let mut offers = BoundedVec::new();
                for offer in self.offers {
                    if offer.side == Side::Sell && !offers.is_full() {
                        offers.push(offer);
                    }
                }
                self.open = offers == m.offers;
                let batch = Batch { offers, note: BoundedString::literal("sold"), ..Default::default() };
                ctx.broadcast(Book::all_in("other"), &batch);
            }
            10 => self.sum = quotient(self.sum, &m.offers[at].price),
            _ => {
                self.open = m.offers.iter().any(|offer| offer.firm) ^ self.offers.iter().all(|offer| offer.price > 9);
                self.sum = m.note.as_bytes().len() as u64 + m.note.capacity() as u64;
                ctx.tell(Book::at(self.sum), m);
            }
        }
    }

    fn on_page(&mut self, m: &Page, ctx: &mut Ctx) {
        let mut page = *m;
        page.text.push_str(self.log.as_str());
        ctx.publish(PAGES, &page);
        ctx.reply(m);
    }

    fn on_wait(&mut self, _m: &Wait, ctx: &mut Ctx) {
        if !self.waiting.try_push(ctx.defer_reply()) {
            ctx.tell(Book::at(ctx.key() ^ 1), &Handoff { to: ctx.defer_reply() });
        }
    }

    fn on_handoff(&mut self, m: &Handoff, ctx: &mut Ctx) {
        if m.to != ReplyTo::NONE {
            ctx.reply_to(m.to, &self.top);
        }
    }

    fn on_close(&mut self, m: &Close, ctx: &mut Ctx) {
        while let Some(to) = self.waiting.pop() {
            ctx.reply_to(to, &self.top);
        }
        if m.price > 0 {
            ctx.broadcast(Book::all(), &Close { price: 0 });
        }
    }

    fn note(&mut self, offer: &Offer) {
        self.sum = self.sum.wrapping_add(offer.price);
    }

    fn traits(note: &BoundedString<20>, offer: &Offer) -> u64 {
        let kind = match offer.who.as_str() {
            OREGON | "ID" => 1,
            "" => 2,
            _ => 0,
        };
        let tests = [
            note.starts_with(&offer.who),
            note.ends_with("é"),
            note.contains(offer.who.as_str()),
            note.as_str() < offer.who.as_str(),
            offer.who == "a" || offer.who >= "€",
            matches!(offer.who.len(), 1..=3 if offer.who.as_bytes()[0] == b'a'),
        ];
        let mut bits = kind;
        for test in tests {
            bits = bits << 1 | test as u64;
        }
        bits
    }
}

#[device_fn]
fn quotient(sum: u64, price: &u64) -> u64 {
    sum.wrapping_add(1) / (*price % 7)
}

pub fn types() -> Vec<&'static TypeDescriptor> {
    types![Book]
}

fn town() -> TestRuntime {
    TestRuntime::new(TypeRegistry::new(types()).expect("one type"))
}

fn offer(price: u64, who: &str) -> Offer {
    Offer { price, who: BoundedString::literal(who), ..Offer::default() }
}

fn slots(kind: u16, payload: &[u8]) -> Vec<Envelope> {
    let address = ActorId::new(SetId(3), 77);
    Envelope::new(address, address, kind, Flags::NONE, &[]).expect("it fits").split(payload).collect()
}

#[test]
fn records_do_the_same_natively_as_programs_and_as_device_code() {
    let (handled, failed) = compare("records", &types(), 1_200, 26);
    println!("{handled} messages handled, {failed} streams ended in a fault");
    assert!(handled > 10_000 && failed > 100, "{handled} handled, {failed} failed: the streams say too little");
}

#[test]
fn every_invalid_byte_is_rejected_by_every_backend() {
    let batch =
        Batch { note: BoundedString::literal("é€🦀"), offers: [offer(1, "a")].into(), op: 1, ..Batch::default() };
    let good = batch.with_payload(<[u8]>::to_vec);
    let with = |at: usize, byte: u8| [&good[..at], &[byte], &good[at + 1..]].concat();
    let note = std::mem::offset_of!(Batch, note);
    let first = std::mem::offset_of!(Batch, offers) + 8;
    for (what, at, byte) in [
        ("a bool of 7", first, 7),
        ("padding in an element", first + 1, 1),
        ("padding behind a vector's length", first - 1, 1),
        ("trailing padding", good.len() - 1, 1),
        ("a vector longer than its capacity", first - 8, 4),
        ("an unused element", first + size_of::<Offer>() + 8, 1),
        ("a string longer than its capacity", note, 21),
        ("a length that splits a character", note, 8),
        ("an overlong character", note + 2, 0xc0),
        ("a character beyond U+10FFFF", note + 7, 0xf4),
        ("a byte behind the text", note + 11, b'a'),
    ] {
        assert_eq!(Batch::from_payload(&with(at, byte)), None, "{what}");
    }
    assert_eq!(Batch::from_payload(&good), Some(batch));
    let bytes = [0, 1, 2, 7, 0x7f, 0x80, 0xa0, 0xbf, 0xc1, 0xc2, 0xe0, 0xed, 0xf0, 0xf4, 0xf5, 0xff];
    let stream =
        |at| Stream { ty: 0, envelopes: bytes.iter().flat_map(|byte| slots(Batch::KIND, &with(at, *byte))).collect() };
    // Byte 0 selects the operation, which may fail the actor.
    let streams: Vec<Stream> = (1..good.len()).map(stream).collect();
    let valid =
        (1..good.len()).flat_map(|at| bytes.map(|byte| with(at, byte))).filter_map(|bytes| Batch::from_payload(&bytes));
    assert_eq!(compare_streams("invalid", &types(), &streams), (valid.count(), 0));
}

#[test]
fn padding_is_zero_in_messages_and_states() {
    let mut dirty = std::mem::MaybeUninit::<Offer>::uninit();
    #[allow(unsafe_code, reason = "only raw writes can leave chosen bytes in padding")]
    // SAFETY: every field is written before the value is read.
    let dirty = unsafe {
        let at = dirty.as_mut_ptr();
        at.write_bytes(0xa5, 1);
        (&raw mut (*at).firm).write(true);
        (&raw mut (*at).price).write(2);
        (&raw mut (*at).side).write(Side::Sell);
        (&raw mut (*at).who).write(BoundedString::literal("ab"));
        dirty.assume_init_ref()
    };
    let expected = [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 1, 2, 0, b'a', b'b', 0, 0, 0];
    assert_eq!(dirty.with_payload(<[u8]>::to_vec), expected);
    let mut state = StateSlot::new(Book::TYPE_DESCRIPTOR);
    state.bytes_mut()[1..8].fill(0xa5);
    assert_eq!(drive(Book::TYPE_DESCRIPTOR, state.bytes_mut(), &slots(Offer::KIND, &expected)).handled, 1);
    assert_eq!(Book::from_bytes(state.bytes()).expect("its padding is zero").top.best, *dirty);
}

#[test]
fn a_message_of_512_bytes_is_handled_published_and_replied() {
    let page = Page { text: BoundedString::literal(&"é".repeat(255)) };
    let mut town = town();
    assert_eq!((size_of::<Page>(), Page::SLOTS, Book::TYPE_DESCRIPTOR.message_slots()), (512, 16, 16));
    assert_eq!(town.request(Book::at(1), &page), Some(page));
    assert_eq!(town.take_published(PAGES), [page]);
    assert_eq!(town.take_published(PAGES), []);
}

#[test]
fn a_vector_keeps_its_order_and_each_topic_its_messages() {
    let mut town = town();
    let offers = [3, 9, 1, 7, 5, 8, 6].map(|price| offer(price, "ID"));
    let tops: Vec<Top> = offers.iter().filter_map(|offer| town.request(Book::at(1), offer)).collect();
    assert_eq!(tops.last(), Some(&Top { best: offers[1], count: 6 }));
    let prices = |town: &TestRuntime| {
        town.state::<Book>(1).expect("active").offers.iter().map(|offer| offer.price).collect::<Vec<_>>()
    };
    assert_eq!(prices(&town), [9, 8, 7, 6, 5, 3]);
    town.tell(Book::at(1), &Batch { op: 3, at: 1, ..Batch::default() });
    assert_eq!(prices(&town), [9, 3, 7, 6, 5]);
    assert_eq!(town.take_published(PAGES), []);
    assert_eq!(town.take_published(OFFERS), [&offers[..], &[offers[5]]].concat());
}

#[test]
fn a_broadcast_reaches_the_active_actors_which_answer_their_waiting_askers() {
    let mut town = town();
    for key in [2, 4] {
        town.request::<Top, _>(Book::at(key), &offer(key, "a"));
        assert_eq!(town.request::<Top, _>(Book::at(key), &Wait {}), None);
    }
    town.tell(Book::at(9), &Close { price: 1 });
    let prices: Vec<u64> = town.take_replies::<Top>().iter().map(|top| top.best.price).collect();
    assert_eq!((prices, town.actors()), (vec![2, 4], 3));
    // The third asker does not fit, and another actor answers it.
    let answers = [(); 3].map(|()| town.request::<Top, _>(Book::at(3), &Wait {}).map(|top| top.best.price));
    assert_eq!(answers, [None, None, Some(2)]);
    town.broadcast(Book::all(), &Close { price: 0 });
    assert_eq!(town.take_replies::<Top>(), [Top::default(); 2]);
}

#[test]
fn a_failure_names_its_file_and_line() {
    let here = |text: &str| {
        let line = include_str!("records.rs").lines().position(|line| line.contains(text)).expect("it is there");
        format!("{}:{}", file!(), line + 1)
    };
    let mut town = town();
    let note = BoundedString::literal("twenty bytes of text");
    town.tell(Book::at(1), &Batch { op: 6, note, ..Batch::default() });
    town.tell(Book::at(1), &Batch { op: 6, note, ..Batch::default() });
    town.tell(Book::at(2), &Batch { op: 10, offers: [offer(7, "")].into(), ..Batch::default() });
    let faults: Vec<Fault> = town.failed.iter().map(|(_, fault)| *fault).collect();
    assert_eq!(faults, [Fault::OutOfBounds, Fault::DivideByZero]);
    assert_eq!(town.failure_location(0), Some(here("self.log.push_str(&m.note)").as_str()));
    assert_eq!(town.failure_location(1), Some(here("(*price % 7)").as_str()));
    assert_eq!(town.state::<Book>(1).expect("active").log, "twenty bytes of text");
}

#[test]
fn a_descriptor_lists_inferred_messages_and_topics() {
    let mut sent: Vec<&str> = Book::TYPE_DESCRIPTOR.sent_messages().iter().map(|kind| kind.name).collect();
    sent.sort_unstable();
    assert_eq!(sent, ["Batch", "Close", "Handoff", "Offer", "Page", "Top"]);
    assert_eq!(Book::TYPE_DESCRIPTOR.topics(), [("test.offers", Offer::KIND), ("test.pages", Page::KIND)]);
}
