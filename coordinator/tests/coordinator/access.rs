//! Revocations, rate limits and the audit logs, in the state machine and on their way there.

use ringfleet_control::audit::{AuditEvent, AuditLog, ENTRIES_KEPT, Link, Origin, Refused, hex};
use ringfleet_control::credentials::{Credential, CredentialChange, REVOCATIONS_MAX, Revocation};
use ringfleet_control::pace::Pace;
use ringfleet_control::refusals::{RefusalMeter, WINDOW_MS};
use ringfleet_control::{DeviceKind, DeviceReport, RefusalCode};
use ringfleet_coordinator_core::{ClusterState, Command, CommandBody, Outcome, Rules, SecurityCommand};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/rules-3-access");

fn credential(holder: &str, key: Option<char>) -> Credential {
    Credential { holder: holder.parse().unwrap(), key: key.map(|digit| digit.to_string().repeat(64)) }
}

fn change(change: CredentialChange) -> CommandBody {
    CommandBody::Security(SecurityCommand::Change(change))
}

fn revoke(holder: &str, key: Option<char>) -> CommandBody {
    change(CredentialChange::Revoke(Revocation {
        credential: credential(holder, key),
        time_ms: 5,
        reason: "lost".into(),
    }))
}

fn limit(holder: &str, messages_per_s: Option<u64>) -> CommandBody {
    change(CredentialChange::Limit { holder: holder.parse().unwrap(), messages_per_s })
}

fn refused(who: &str, time_ms: u64) -> Refused {
    Refused { time_ms, who: who.into(), count: 1, ..Refused::default() }
}

fn denied(refusals: Vec<Refused>) -> CommandBody {
    CommandBody::Security(SecurityCommand::Denied { via: "node/n1".into(), refusals })
}

/// A command of `operator/ann`.
fn asked(operation: u128, time_ms: u64, body: CommandBody) -> Command {
    let (by, action) = (credential("operator/ann", Some('a')), "act".into());
    let origin = Origin { by, time_ms, action, target: "it".into(), detail: "é".repeat(600) };
    Command { origin: Some(Box::new(origin)), ..Command::operation(operation, body) }
}

pub fn join(name: &str, is_upgraded: bool) -> CommandBody {
    let device = DeviceReport { index: 0, kind: DeviceKind::Cpu, workers: 1, memory_bytes: 1 << 20, gpus: vec![] };
    CommandBody::Join {
        name: name.into(),
        boot: 1,
        data_addr: "n.test:1".into(),
        http_addr: "n.test:2".into(),
        devices: vec![device],
        types: vec![],
        store: None,
        large_clusters: true,
        packed_journal: is_upgraded,
        tables: vec![],
        wide_types: vec![],
        rules: 0,
    }
}

pub struct Log(pub ClusterState);

impl Log {
    pub fn new() -> Self {
        let mut log = Self(ClusterState::default());
        log.plain(CommandBody::InitCluster { cluster: "test".into(), lease_ms: 3000 });
        log.plain(CommandBody::SetRules { rules: Rules::V3 });
        log
    }

    pub fn run(&mut self, command: &Command) -> Outcome {
        self.0.apply(self.0.applied_index() + 1, command)
    }

    pub fn plain(&mut self, body: CommandBody) -> Outcome {
        self.run(&Command::plain(body))
    }

    pub fn refusal(&mut self, body: CommandBody) -> Option<RefusalCode> {
        if let Outcome::Refused(refusal) = self.plain(body) { Some(refusal.code) } else { None }
    }

    fn outcomes(&self) -> Vec<String> {
        self.0.audit_page(AuditLog::Changes, 0).entries.into_iter().map(|entry| entry.event.outcome).collect()
    }
}

#[test]
fn a_revocation_covers_one_key_or_a_whole_name_and_bad_ones_are_refused() {
    let mut log = Log::new();
    for body in [revoke("client/a", Some('1')), revoke("client/b", None), revoke("client/a", Some('3'))] {
        assert_eq!(log.refusal(body), None);
    }
    let presented = [("client/a", '1'), ("client/a", '2'), ("client/a", '3'), ("client/b", '2'), ("viewer/b", '2')];
    let revoked = presented.map(|(holder, key)| log.0.credential_view().is_revoked(&credential(holder, Some(key))));
    assert_eq!(revoked, [true, false, true, true, false]);
    for bad in [
        revoke("coordinator/c1", None),
        revoke("client/A", None),
        revoke("client/a", Some('g')),
        change(CredentialChange::Reinstate(credential("client/a", None))),
        limit("node/n1", Some(1000)),
        limit("client/a", Some(99)),
    ] {
        assert_eq!(log.refusal(bad.clone()), Some(RefusalCode::BadRequest), "{bad:?}");
    }
    (3..REVOCATIONS_MAX).for_each(|at| assert_eq!(log.refusal(revoke(&format!("client/c{at}"), None)), None));
    assert_eq!(log.refusal(revoke("client/last", None)), Some(RefusalCode::LimitExceeded));
}

#[test]
fn no_node_that_ignores_revocations_is_a_member_beside_one() {
    assert!(!revoke("client/a", None).exists_under(Rules::V2));
    let mut log = Log::new();
    let Outcome::Joined { incarnation, .. } = log.plain(join("old", false)) else { panic!("not joined") };
    assert_eq!(log.refusal(revoke("client/a", None)), Some(RefusalCode::UpgradeRequired));
    log.plain(CommandBody::Leave { incarnation });
    assert_eq!(log.refusal(limit("client/a", Some(100))), None);
    assert_eq!(log.refusal(join("old", false)), Some(RefusalCode::UpgradeRequired));
    assert_eq!(log.refusal(join("new", true)), None);
    assert_eq!(log.refusal(limit("client/a", None)), None);
    assert_eq!(log.refusal(join("old", false)), None);
}

#[test]
fn a_change_has_one_entry_however_often_it_is_retried() {
    let mut log = Log::new();
    log.run(&asked(1, 10, limit("client/a", Some(100))));
    log.run(&asked(1, 20, limit("client/a", Some(100))));
    log.run(&asked(2, 30, limit("client/a", Some(100))));
    assert_eq!(log.outcomes(), ["done"]);
    for (operation, time_ms) in [(3, 40), (4, 5_000), (5, 700_000)] {
        log.run(&asked(operation, time_ms, limit("client/a", Some(1))));
    }
    assert_eq!(log.outcomes(), ["done", "refused", "refused"], "a refusal is repeated after ten minutes");

    log.plain(revoke("operator/ann", Some('a')));
    let late = log.run(&asked(6, 700_001, limit("client/a", None)));
    assert!(matches!(late, Outcome::Refused(refusal) if refusal.code == RefusalCode::NotAllowed));
    assert_eq!((log.outcomes().len(), log.0.credential_view().rate_limits.len()), (4, 1));
}

#[test]
fn a_flood_of_refusals_drops_only_older_refusals_and_the_chain_holds() {
    let mut log = Log::new();
    log.run(&asked(1, 10, revoke("client/a", None)));
    let total = ENTRIES_KEPT as u64 + 256;
    (0..total / 256).for_each(|at| drop(log.plain(denied(vec![refused("client/a", at); 256]))));
    assert_eq!(log.outcomes(), ["done"]);
    let (base, head) = log.0.audit_range(AuditLog::Refusals);
    assert_eq!((base.seq, head.seq, log.0.audit_page(AuditLog::Refusals, 3).previous), (256, total, base));
    let mut last = base;
    while last != head {
        let page = log.0.audit_page(AuditLog::Refusals, last.seq);
        assert_eq!(page.previous, last);
        for entry in page.entries {
            assert_eq!(entry.event.clone().chained(AuditLog::Refusals, last), entry);
            last = entry.link;
        }
    }
}

/// The digest was computed with Python's `hashlib`, from the manual's description.
#[test]
fn an_entry_has_the_hash_that_the_manual_describes() {
    let event = AuditEvent { time_ms: 7, who: "é".into(), reason: "r".into(), count: 2, ..AuditEvent::default() };
    let entry = event.chained(AuditLog::Changes, Link { seq: 4, hash: [9; 32] });
    assert_eq!(hex(&entry.link.hash), "7d6f67077a77284202f91016dfd7345c62354a2d6878216aa9d9bf8edd7fc054");
}

#[test]
fn the_stored_snapshot_and_records_give_the_same_state() {
    let commands = [
        asked(1, 10, revoke("client/a", Some('1'))),
        asked(2, 20, limit("client/b", Some(500))),
        Command::plain(denied(vec![refused("client/a", 30)])),
        asked(3, 40, CommandBody::Security(SecurityCommand::Started)),
        asked(4, 50, CommandBody::Security(SecurityCommand::Ended { refusal: None })),
        asked(5, 60, revoke("viewer/c", None)),
        asked(6, 70, change(CredentialChange::Reinstate(credential("viewer/c", None)))),
    ];
    let mut log = Log::new();
    for (at, command) in commands.iter().enumerate() {
        let stored = std::fs::read(format!("{FIXTURE}/record-{at}.bin")).unwrap();
        assert_eq!(Command::from_bytes(&stored).unwrap(), *command);
        log.run(command);
    }
    let stored = std::fs::read(format!("{FIXTURE}/snapshot.bin")).unwrap();
    assert_eq!(ClusterState::from_snapshot(&stored).unwrap(), log.0);
    assert_eq!(log.outcomes(), ["done", "done", "started", "done", "done", "done"]);
}

#[test]
fn refusals_beyond_the_rate_are_counted_for_each_identity() {
    let counts = |report: Vec<Refused>| report.iter().map(|it| format!("{} {}", it.who, it.count)).collect::<Vec<_>>();
    let mut meter = RefusalMeter::default();
    (0..1000).for_each(|ms| meter.note(refused("loud", ms)));
    meter.note(refused("quiet", 1000));
    assert_eq!(counts(meter.take(WINDOW_MS - 1)), [&["loud 1"; 10][..], &["quiet 1"]].concat());
    assert!(!meter.is_idle());
    assert_eq!(counts(meter.take(WINDOW_MS)), ["loud 990"]);
    assert!(meter.is_idle());
}

#[test]
fn no_refusal_goes_uncounted_while_reports_fail() {
    let mut meter = RefusalMeter::default();
    for at in 0..10_000 {
        meter.note(refused(&format!("user{}", at % 1000), at * 100));
        let report = meter.take(at * 100);
        meter.put_back(report);
    }
    let mut reported = Vec::new();
    while !meter.is_idle() {
        reported.extend(meter.take(u64::MAX));
    }
    assert_eq!(reported.iter().map(|refused| refused.count).sum::<u64>(), 10_000);
    assert!(reported.len() < 4400, "C9: {} entries waited", reported.len());
}

#[test]
fn a_sender_gets_one_burst_and_then_its_rate() {
    let (mut pace, start_ns) = (Pace::new(100), 50_000_000_000);
    assert!((0..100).all(|_| pace.book(start_ns, 1) == 0));
    assert!(pace.wait_ns(start_ns) > 0);
    let now_ns = (0..=100).fold(start_ns, |now_ns, _| now_ns + pace.book(now_ns, 10));
    assert_eq!((now_ns - start_ns) / 1_000_000, 10_000, "1,000 messages take ten seconds");
    assert!(!pace.is_rested(now_ns) && pace.is_rested(now_ns + 2_000_000_000));

    let mut pace = Pace::new(10);
    assert_eq!(pace.book(0, 1000), 0, "a large batch passes");
    assert_eq!(pace.book(0, u64::MAX) / 1_000_000, 99_000, "and the next one waits for it");
}
