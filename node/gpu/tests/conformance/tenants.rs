//! C11: a handler stays in its tenant, whatever name or address it has.

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{ActorId, Border, Control, DeadReason, Envelope, Flags, KeySpace, SessionId, SetId};
use ringfleet_actor::AnyMessage;
use ringfleet_actor::prelude::*;

use super::actors::{Mark, Report, Tally};
use super::rig::{Rig, Set};
use super::{EIGHT, digest, rigs, types};
use crate::emulated;

/// Sends the mark 5 to this address.
#[message]
pub struct Forge {
    pub to: ReplyTo,
}

#[actor(name = "test.stranger", width = lane, max_sends = 3)]
#[derive(Default)]
pub struct Stranger {
    digest: u64,
}

#[handlers]
impl Stranger {
    fn on_mark(&mut self, m: &Mark, ctx: &mut Ctx) {
        ctx.tell(Tally::at(1), m);
        ctx.broadcast(Tally::all(), m);
        ctx.tell(Tally::in_set("risk/test.tally", 2), m);
    }
    fn on_forge(&mut self, m: &Forge, ctx: &mut Ctx) {
        ctx.reply_to(m.to, &Mark { number: 5 });
    }
    fn on_report(&mut self, _m: &Report, _ctx: &mut Ctx) {}
}

fn deploy(rig: &mut Rig, name: &str, keys: KeySpace, border: Border) -> Set {
    let set = SetId(types().iter().position(|ty| ty.name == name).expect("a type") as u16 + 1);
    rig.submit(Control::Border { set, border });
    rig.deploy(name, keys, 1, 8)
}

fn forge(strangers: Set, tallies: Set) -> Vec<Envelope> {
    let address = [3, u64::from(tallies.id.0)].map(u64::to_le_bytes).concat();
    let (from, to) = (ActorId::client(SessionId(7), 0), ActorId::new(strangers.id, 0));
    vec![Envelope::new(from, to, Forge::DESCRIPTOR.kind, Flags::NONE, &address).expect("one slot")]
}

fn dead(rig: &mut Rig, reason: DeadReason, count: u64) {
    rig.counts(&format!("{count} of {reason:?}"), |total| total.dead[reason as usize] == count);
}

#[test]
fn no_name_or_address_leads_to_another_tenant_but_that_of_a_grant() {
    let risk = Border { tenant: 2, guest_tag: fnv1a32(b"risk/test.tally"), ..Border::DEFAULT };
    for mut rig in rigs() {
        let tallies = deploy(&mut rig, "test.tally", EIGHT, risk);
        let strangers = deploy(&mut rig, "test.stranger", EIGHT, Border { tenant: 1, ..Border::DEFAULT });
        let mark = strangers.tell(0, &Mark { number: 7 });
        rig.run(&[&mark[..], &forge(strangers, tallies)].concat(), 2);
        dead(&mut rig, DeadReason::NoSuchSet, 3);
        dead(&mut rig, DeadReason::NoReplyTo, 1);
        assert!(rig.digests(tallies).is_empty());

        let mut granted = risk;
        granted.guests[3] = 1;
        for (border, handled) in [(granted, 3), (risk, 2)] {
            rig.submit(Control::Border { set: tallies.id, border });
            rig.commit_routes();
            rig.run(&[&mark[..], &forge(strangers, tallies)].concat(), handled);
        }
        dead(&mut rig, DeadReason::NoSuchSet, 8);
        dead(&mut rig, DeadReason::NoReplyTo, 3);
        assert_eq!(rig.digests(tallies), [(2, digest([7]))].into());
    }
}

#[test]
fn the_same_names_and_addresses_work_inside_a_tenant_which_keeps_to_its_actors() {
    let shop = Border { tenant: 1, ..Border::DEFAULT };
    for mut rig in rigs() {
        let tallies = deploy(&mut rig, "test.tally", EIGHT, shop);
        let strangers = deploy(&mut rig, "test.stranger", KeySpace::Hashed, Border { actors_per_shard: 2, ..shop });
        rig.run(&strangers.tell(0, &Mark { number: 7 }), 4);
        rig.run(&forge(strangers, tallies), 2);
        assert_eq!(rig.digests(tallies), [(1, digest([7, 7])), (3, digest([5]))].into());
        rig.run(&strangers.tell(1, &Report {}), 1);
        rig.push(&strangers.tell(2, &Report {}));
        dead(&mut rig, DeadReason::ShardFull, 1);
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_tenants_are_apart() {
    let tests = [
        "no_name_or_address_leads_to_another_tenant_but_that_of_a_grant",
        "the_same_names_and_addresses_work_inside_a_tenant_which_keeps_to_its_actors",
    ];
    emulated::run(1, module_path!(), &tests);
}
