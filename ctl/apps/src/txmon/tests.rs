//! The actors and the plan against the serial reference, in one thread, with messages between actors as late as they can be.

use std::collections::BTreeMap;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{ActorId, Envelope, SetId};
use ringfleet_actor::table::bytes_of;
use ringfleet_actor::testing::{StateSlot, drive_with_tables, tell};
use ringfleet_actor::{AnyMessage, AnyTable, Plain, TableData, types};
use ringfleet_actors::txmon::account::AccountAsked;
use ringfleet_actors::txmon::ledger::{Kind, Ledger, Transaction};
use ringfleet_actors::txmon::model::Model;
use ringfleet_actors::txmon::v2::account::{Account, InflowAsked, Receipt, ReceiptsPending};
use ringfleet_actors::txmon::v2::rules::{DEFAULT_RULES, MODEL, RULES, Rule, Rules};
use ringfleet_actors::txmon::{self, DAY_MS};
use ringfleet_client::ReplyRef;

use super::ledger::{Accounts, Entry, Policy, RULE_NAMES, Scenario};
use super::plan::{Step, steps};
use super::results::{AlertRow, Results};
use super::{features, generate, read, report, serial};

const SMALL: Model = Model { seed: 3, persons: 200, days: 12 };

/// Accounts whose receipts wait until they are delivered.
#[derive(Default)]
struct Bank {
    accounts: BTreeMap<u64, StateSlot>,
    tables: Vec<TableData>,
    receipts: Vec<Envelope>,
    published: Vec<AlertRow>,
    /// The client's messages, with a list for each policy.
    journal: Vec<Vec<Envelope>>,
}

impl Bank {
    /// Version 0 leaves the tables empty.
    fn install(&mut self, policy: &Policy) {
        let (rules, model) = policy.versions;
        self.journal.push(Vec::new());
        if rules > 0 {
            let rules = TableData::copy_of(&RULES.descriptor(), rules, &bytes_of(&[policy.rules])).unwrap();
            self.tables = vec![rules, TableData::copy_of(&MODEL.descriptor(), model, &policy.model).unwrap()];
        }
    }

    /// Returns the reply.
    fn handle(&mut self, envelope: Envelope) -> Option<Envelope> {
        let ty = types![Account][0];
        let state = self.accounts.entry(envelope.to_key).or_insert_with(|| StateSlot::new(ty));
        let effects = drive_with_tables(ty, state.bytes_mut(), &[envelope], &self.tables);
        assert_eq!(effects.handled, 1, "{effects:?}");
        let mut answer = None;
        for (_, sent) in effects.sends {
            if sent.as_publish().is_some() {
                self.published.push(AlertRow::of(envelope.to_key as u32, &reply(&sent).message().unwrap()));
            } else if sent.to_set == SetId::CLIENT.0 {
                answer = Some(sent);
            } else if sent.kind == Receipt::DESCRIPTOR.kind {
                self.receipts.push(sent);
            }
        }
        answer
    }

    fn send(&mut self, key: u64, message: &impl AnyMessage) -> Option<Envelope> {
        let envelope = tell(ActorId::new(SetId(1), key), message);
        self.journal.last_mut().unwrap().push(envelope);
        self.handle(envelope)
    }

    /// Delivers some of the receipts, in an order that mixes their senders.
    fn deliver(&mut self, count: usize) {
        self.receipts.sort_by_key(|receipt| mix64(receipt.from_key));
        for receipt in Vec::from_iter(self.receipts.drain(..count)) {
            self.handle(receipt);
        }
    }

    fn results(mut self) -> Results {
        self.deliver(self.receipts.len());
        let keys = Vec::from_iter(self.accounts.keys().copied());
        let report = |key| (key as u32, reply(&self.send(key, &AccountAsked {}).unwrap()).message().unwrap());
        let accounts = keys.into_iter().map(report).collect();
        self.published.sort_unstable();
        Results { alerts: self.published, accounts }
    }
}

fn reply(envelope: &Envelope) -> ReplyRef<'_> {
    ReplyRef { kind: envelope.kind, payload: envelope.payload() }
}

/// Runs the plan, and then replays its journal account by account. Both must equal the reference.
fn check(scenario: &Scenario) -> Results {
    let mut bank = Bank::default();
    bank.install(&scenario.policies[0]);
    for step in steps(scenario) {
        match step {
            Step::Post(range) => range.for_each(|at| {
                let entry = scenario.ledger[at];
                bank.send(entry.transaction.account().into(), &entry.posting(at as u32 + 1));
            }),
            Step::Switch => bank.install(&scenario.policies[1]),
            Step::Close(mut close) => {
                while let Some(asked) = close.chains.pop() {
                    close.chain_answered(asked, reply(&bank.send(asked.0, &asked.1).unwrap())).unwrap();
                }
                while let Some(asked) = close.inflows.pop() {
                    let left = close.inflows.len();
                    close.inflow_answered(asked, reply(&bank.send(asked.0, &asked.1).unwrap())).unwrap();
                    if close.inflows.len() > left {
                        assert!(!bank.receipts.is_empty(), "{asked:?} waits for nothing");
                        bank.deliver(bank.receipts.len().div_ceil(2));
                    }
                }
                close.found.iter().for_each(|(key, alert)| _ = bank.send(*key, alert));
            }
        }
    }
    let mut replayed = Bank::default();
    for (policy, mut journal) in scenario.policies.iter().zip(bank.journal.clone()) {
        replayed.install(policy);
        journal.sort_by_key(|envelope| mix64(envelope.to_key));
        for envelope in journal {
            replayed.handle(envelope);
            replayed.deliver(replayed.receipts.len());
        }
    }
    let expected = serial::results(scenario);
    assert_eq!(bank.results().difference(&expected), None);
    assert_eq!(replayed.results().difference(&expected), None, "after a replay");
    expected
}

fn built_in(model: Model) -> Scenario {
    Scenario {
        ledger: generate::ledger(model),
        accounts: Accounts::default(),
        policies: read::policies(None, None, &ringfleet_tables::ModelOptions::default()).unwrap(),
    }
}

/// With empty tables.
fn by_default(ledger: Vec<Entry>) -> Scenario {
    Scenario {
        ledger,
        accounts: Accounts::default(),
        policies: [(); 2].map(|()| Policy { rules: DEFAULT_RULES, model: Vec::new(), versions: (0, 0) }),
    }
}

fn entry(time_ms: u64, kind: Kind, (payer, payee): (u32, u32), cents: u32) -> Entry {
    Entry { transaction: Transaction { time_ms, kind, payer, payee, cents, label: None }, country: 0, label: None }
}

fn count(rule: Rule, ledger: impl IntoIterator<Item = Entry>) -> usize {
    check(&by_default(Vec::from_iter(ledger))).alerts.iter().filter(|alert| alert.rule == rule).count()
}

#[test]
fn a_small_month_matches_the_reference_and_alerts_name_the_versions_of_their_time() {
    let scenario = built_in(SMALL);
    let alerts = check(&scenario).alerts;
    for (rule, name) in RULE_NAMES {
        assert!(alerts.iter().any(|alert| alert.rule == rule), "no alert of {name}");
    }
    for alert in alerts.iter().filter(|alert| !matches!(alert.rule, Rule::FanIn | Rule::RoundTrip)) {
        let is_early = alert.last_seq as usize <= scenario.switch_at();
        assert_eq!(alert.versions, if is_early { (1, 1) } else { (2, 2) }, "{alert:?}");
    }
}

#[test]
fn empty_tables_give_the_alerts_of_the_actors_with_fixed_thresholds() {
    let ledger = generate::ledger(SMALL);
    let fixed = txmon::serial::results(&Ledger { transactions: ledger.iter().map(|it| it.transaction).collect() });
    let fixed =
        fixed.alerts.iter().map(|it| (it.last_seq, it.first_seq, it.account, it.rule as u8, it.count, it.cents));
    let mut fixed = Vec::from_iter(fixed);
    fixed.sort_unstable();
    let ours = check(&by_default(ledger)).alerts;
    assert!(ours.iter().all(|alert| alert.versions == (0, 0) && alert.rule != Rule::Model));
    let ours = ours.iter().filter(|alert| alert.rule <= Rule::RoundTrip);
    let ours = ours.map(|it| (it.last_seq, it.first_seq, it.account, it.rule as u8, it.count, it.cents));
    assert_eq!((Vec::from_iter(ours), fixed.is_empty()), (fixed, false));
}

/// Few accounts and coarse values, so that rings wrap and thresholds are met exactly.
#[test]
fn any_thresholds_on_a_crowded_ledger_match_the_reference() {
    let (mut state, mut raised) = (0, BTreeMap::<Rule, u32>::new());
    let mut below = |end: u64| {
        state += 1;
        mix64(state) % end
    };
    let mut scenario = built_in(Model { persons: 20, days: 5, ..SMALL });
    for _ in 0..40 {
        let (mut time_ms, accounts, step_ms) = (0, 2 + below(24), [1, 60_000, DAY_MS / 8][below(3) as usize]);
        scenario.ledger.clear();
        for _ in 0..=below(300) {
            time_ms += below(3) * step_ms;
            let kind = [Kind::Transfer, Kind::Transfer, Kind::Purchase, Kind::Deposit, Kind::Salary][below(5) as usize];
            let (payee, cents) = (below(accounts) * below(2), [1, 2, 3, 4, u32::MAX][below(5) as usize]);
            let payer = (payee + 1 + below(accounts - 1)) % accounts;
            let country = below(3) as u32;
            scenario.ledger.push(Entry { country, ..entry(time_ms, kind, (payer as u32, payee as u32), cents) });
        }
        for policy in &mut scenario.policies {
            let values = [0, 1, 2, 3, 4, 16, 17, step_ms as u32, 4 * step_ms as u32, u32::MAX];
            let words = (0..size_of::<Rules>() / 4).flat_map(|_| values[below(10) as usize].to_le_bytes());
            policy.rules = Rules::from_bytes(&Vec::from_iter(words)).unwrap();
            if below(2) == 0 {
                // Otherwise round trips and structuring are too rare.
                (policy.rules.structuring_from_cents, policy.rules.structuring_below_cents) = (2, 4);
                (policy.rules.round_trip_cents, policy.rules.round_trip_window_ms) = (2, 40 * step_ms as u32);
            }
        }
        check(&scenario).alerts.iter().for_each(|alert| *raised.entry(alert.rule).or_default() += 1);
    }
    assert!(raised.len() == RULE_NAMES.len() && raised.values().all(|count| *count > 20), "{raised:?}");
}

#[test]
fn the_new_rules_begin_exactly_at_their_default_thresholds() {
    let buy = |time_ms, cents| entry(time_ms, Kind::Purchase, (1, 2), cents);
    let amount = |before, cents| count(Rule::Amount, [buy(0, before), buy(1, cents)]);
    assert_eq!([amount(200_000, 2_000_000), amount(200_001, 2_000_000), amount(1, 1_999_999)], [1, 0, 0]);

    let located = |time_ms, country| Entry { country, ..buy(time_ms, 1) };
    let travel = |time_ms, country| count(Rule::Geography, [located(0, 7), located(1, 0), located(time_ms, country)]);
    assert_eq!([travel(3_599_999, 8), travel(3_600_000, 8), travel(2, 7), travel(2, 0)], [1, 0, 0, 0]);

    // Ten transfers between account 0 and so many others, the last at this time.
    let fan = |rule, others: u32, cents, last_ms| {
        let ends = |n: u32| if rule == Rule::FanIn { (1 + n % others, 0) } else { (0, 1 + n % others) };
        count(rule, (0..10).map(|n| entry(if n == 9 { last_ms } else { 0 }, Kind::Transfer, ends(n), cents)))
    };
    for rule in [Rule::FanIn, Rule::FanOut] {
        let near_misses = [fan(rule, 9, 50_000, 0), fan(rule, 10, 49_999, 0), fan(rule, 10, 50_000, DAY_MS)];
        assert_eq!((fan(rule, 10, 50_000, DAY_MS - 1), near_misses), (1, [0; 3]), "{rule:?}");
    }
}

/// A replay may bring the receipts of a day that has been decided among those of the next.
#[test]
fn a_fan_in_waits_for_its_receipts_and_is_the_same_in_any_order() {
    let receipt = |seq: u32| Receipt { payer: seq, cents: 50_000, seq, day: u32::from(seq > 5), is_transfer: true };
    for seed in ringfleet_seed::seeds(20) {
        let (mut bank, mut order) = (Bank::default(), Vec::from_iter(1..=25));
        bank.install(&by_default(Vec::new()).policies[0]);
        order.sort_by_key(|seq| mix64(seed.wrapping_mul(100).wrapping_add(u64::from(*seq))));
        let mut missing = 20;
        for seq in order {
            bank.send(0, &receipt(seq));
            missing -= receipt(seq).day;
            let answer = bank.send(0, &InflowAsked { day: 1, transfers: 20 }).unwrap();
            assert_eq!(reply(&answer).message::<ReceiptsPending>().is_some(), missing > 0);
            if missing == 0 {
                let alert = AlertRow::of(0, &reply(&answer).message().unwrap());
                assert_eq!((alert.first_seq, alert.last_seq, alert.count, alert.cents), (6, 25, 20, 1_000_000));
            }
        }
    }
}

#[test]
fn saved_features_have_their_defined_values() {
    let ledger = [
        Entry { country: 7, ..entry(0, Kind::Purchase, (1, 2), 100) },
        entry(1, Kind::Deposit, (0, 1), 5),
        Entry { country: 8, label: Some(Rule::Model), ..entry(7_200_500, Kind::Transfer, (1, 2), 250) },
    ];
    let mut text = Vec::new();
    features::write(&ledger, &mut text).unwrap();
    let rows = Vec::from_iter(str::from_utf8(&text).unwrap().lines().skip(1));
    assert_eq!(rows, ["1,100,0,0,,,0,1,100,1,0,0,,", "3,250,1,2,7200,2.5,1,1,250,2,1,1,1,model"]);
}

#[test]
#[ignore = "full tier: load"]
fn full_load_the_manual_shows_the_report_of_the_built_in_month() {
    let scenario = built_in(Model::BUILT_IN);
    let text = report::text(&check(&scenario), &scenario);
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/samples/txmon.md"));
    let (first_table, _) = text.split_once("\n\n").unwrap();
    assert!(manual.unwrap().contains(first_table), "{} transactions\n{text}", scenario.ledger.len());
}
