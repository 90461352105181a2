//! Reports of types with strings, vectors, padding and topics, and which changes to them keep their state.

use ringfleet_abi::hash::fnv1a32;
use ringfleet_actor::AnyBehaviour;
use ringfleet_actor::floats::{BF16, F8E4M3, F8E5M2, F16};
use ringfleet_actor::loaded::ActorType;
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::{StateSlot, TestRuntime};
use ringfleet_proto::control::TypeReport;

use super::type_report;

#[message]
pub struct Bid {
    firm: bool,
    price: u64,
}

#[plain]
pub struct Ask {
    firm: bool,
    price: i64,
}

const BIDS: Topic<Bid> = Topic::new("test.bids");

macro_rules! builds {
    ($($name:ident { $($field:ident: $ty:ty),* })*) => { $(
        #[actor(name = "test.lot")]
        #[derive(Default)]
        pub struct $name { $($field: $ty),* }

        #[handlers]
        impl $name {
            fn on_bid(&mut self, _m: &Bid, _ctx: &mut Ctx) {}
        }
    )* };
}

builds! {
    Reordered { added: u16, title: BoundedString<5>, bids: BoundedVec<Bid, 2>, open: bool }
    Number { open: u8, bids: BoundedVec<Bid, 2>, title: BoundedString<5> }
    Bytes { open: bool, bids: BoundedVec<Bid, 2>, title: BoundedVec<u8, 5> }
    Signed { open: bool, bids: BoundedVec<Ask, 2>, title: BoundedString<5> }
    Longer { open: bool, bids: BoundedVec<Bid, 2>, title: BoundedString<6> }
    Halves { scale: F16, row: [F8E4M3; 32], recent: BoundedVec<F16, 2> }
    OtherScale { scale: BF16, row: [F8E4M3; 32], recent: BoundedVec<F16, 2> }
    OtherRow { scale: F16, row: [F8E5M2; 32], recent: BoundedVec<F16, 2> }
    OtherRecent { scale: F16, row: [F8E4M3; 32], recent: BoundedVec<BF16, 2> }
    Codes { scale: u16, row: [F8E4M3; 32], recent: BoundedVec<F16, 2> }
    MoreHalves { added: F16, recent: BoundedVec<F16, 2>, row: [F8E4M3; 32], scale: F16 }
}

#[actor(name = "test.lot")]
#[derive(Default)]
pub struct Lot {
    open: bool,
    bids: BoundedVec<Bid, 2>,
    title: BoundedString<5>,
}

#[handlers]
impl Lot {
    fn on_bid(&mut self, m: &Bid, ctx: &mut Ctx) {
        self.open = true;
        self.title = "vase".into();
        self.bids.push(*m);
        ctx.publish(BIDS, &self.bids[0]);
    }
}

fn report<A: AnyBehaviour>() -> TypeReport {
    type_report(A::TYPE_DESCRIPTOR)
}

#[test]
fn a_report_has_the_full_types_the_topics_and_the_source_file() {
    let report = report::<Lot>();
    let fields = report.state_fields().into_iter().map(|it| format!("{} {}: {}", it.offset_bytes, it.name, it.shape));
    assert_eq!(
        fields.collect::<Vec<_>>(),
        ["0 open: bool", "8 bids: BoundedVec<{ firm: bool, price: u64 }, 2>", "48 title: BoundedString<5>"]
    );
    let published = report.published("test.bids", Bid::KIND).expect("a topic");
    assert_eq!(report.message_fields(published)[0].shape.to_string(), "bool");
    let [part, other] = ["test.bids", "other"]
        .map(|it| super::published_part(&ActorType::Linked(Lot::TYPE_DESCRIPTOR), fnv1a32(it.as_bytes())));
    let stored = part.published("test.bids", Bid::KIND).expect("the topic");
    assert_eq!((part.message_fields(stored), other), (report.message_fields(published), TypeReport::default()));
    assert_eq!(Vec::from_iter(part.shapes.keys()), ["Bid::firm"]);
    assert_eq!(report.fault_location(7), Some(format!("{}:7", file!())));
}

#[test]
fn strings_vectors_and_bools_carry_over_by_name_and_type() {
    use ringfleet_actor::Plain;

    let mut town = TestRuntime::new(TypeRegistry::new(types![Lot]).expect("one type"));
    town.tell(Lot::at(1), &Bid { firm: true, price: 9 });
    let old = town.state::<Lot>(1).expect("active").raw();
    let old = ringfleet_actor::__private::bytemuck::bytes_of(&old);
    let mut new = StateSlot::new(Reordered::TYPE_DESCRIPTOR);
    for (from, to) in report::<Lot>().state_mapping(&report::<Reordered>()).expect("compatible") {
        new.bytes_mut()[to..to + from.len()].copy_from_slice(&old[from]);
    }
    let new = Reordered::from_bytes(new.bytes()).expect("valid, with zero padding");
    assert_eq!((new.open, new.title.as_str(), new.bids.len(), new.bids[0].price), (true, "vase", 1, 9));
    for (new, error) in [
        (report::<Number>(), "field `open` changes from bool to u8"),
        (report::<Bytes>(), "field `title` changes from BoundedString<5> to BoundedVec<u8, 5>"),
        (report::<Signed>(), "to BoundedVec<{ firm: bool, price: i64 }, 2>"),
        (report::<Longer>(), "from BoundedString<5> to BoundedString<6>"),
    ] {
        let found = report::<Lot>().check_successor(&new).expect_err(error);
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn narrow_floats_carry_over_only_to_their_own_format() {
    let old = report::<Halves>();
    let fields: Vec<_> = old.state.iter().map(|field| (field.name.as_str(), field.count)).collect();
    assert_eq!(fields, [("scale.F16 bits", 0), ("row.F8E4M3 bits", 32), ("recent", 6)]);
    assert_eq!(old.state_mapping(&report::<MoreHalves>()), Ok(vec![(0..2, 40), (2..34, 8), (34..40, 2)]));
    for (new, error) in [
        (report::<OtherScale>(), "field `scale.F16 bits` is missing"),
        (report::<Codes>(), "field `scale.F16 bits` is missing"),
        (report::<OtherRow>(), "field `row.F8E4M3 bits` is missing"),
        (report::<OtherRecent>(), "field `recent` changes"),
    ] {
        let found = old.check_successor(&new).expect_err(error);
        assert!(found.contains(error), "{found}");
    }
}
