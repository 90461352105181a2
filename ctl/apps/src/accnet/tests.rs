use ringfleet_actor::testing::TestRuntime;
use ringfleet_actor::{AnyActor, TypeRegistry};
use ringfleet_app_actors::accnet::account::{Account, StatementAsked};
use ringfleet_app_actors::accnet::finding::{EVIDENCE, Test};
use ringfleet_app_actors::accnet::trail::{DayPassed, Pair, Trail};
use ringfleet_records::read::Options;

use super::amounts::Negative;
use super::ledger::{Entry, Ledger, Posting};
use super::results::Results;
use super::{generate, read, serial};
use crate::driver::dialect::Dialect;
use crate::driver::dice::Dice;
use crate::driver::input::with_file;
use crate::driver::reading::assert_said;

const CLEAN: &str = "entry,date,account,cents\n1,2026-03-02,Rent,123429\n1,2026-03-02,Bank,-123429\n";

fn read(text: &str, dialect: &Dialect) -> Result<Ledger, String> {
    with_file(text, |path| read::ledger(path, dialect, None))
}

/// Runs the actors, and checks them against the reference.
fn audited(ledger: &Ledger) -> Results {
    let types = TypeRegistry::new(ringfleet_app_actors::accnet::types()).expect("distinct names");
    let mut runtime = TestRuntime::new(types);
    // Backwards, because the order of entries must not matter.
    for (key, entry) in ledger.entries.iter().enumerate().rev() {
        let actor = ringfleet_app_actors::accnet::entry::Entry::at(key as u64);
        entry.lines().for_each(|line| runtime.tell(actor, &line));
    }
    for (cents, flow) in &ledger.flows {
        runtime.tell(Trail::at(*cents), flow);
        if flow.number % 100 == 0 {
            runtime.broadcast(Trail::all(), &DayPassed { day: flow.day });
        }
    }
    runtime.broadcast(Trail::all(), &DayPassed { day: 30_000 });
    assert!(ledger.flows.iter().all(|(cents, _)| runtime.state::<Trail>(*cents).is_none()), "trails end");
    assert_eq!(runtime.failed, [], "{:?}", runtime.failure_location(0));
    let keys = 0..ledger.accounts.len() as u64;
    let accounts = keys.clone().map(|key| runtime.request(Account::at(key), &StatementAsked {}).expect("a reply"));
    let accounts = accounts.collect();
    let keys = keys.clone().flat_map(|from| keys.clone().map(move |to| (from << 32) | to));
    let pairs = Vec::from_iter(keys.filter_map(|key| Some((key, runtime.state::<Pair>(key)?))));
    let results = Results::new(ledger, accounts, &pairs, &runtime.take_published(EVIDENCE));
    assert_eq!(results.difference(&serial::results(ledger)), None);
    results
}

#[test]
fn a_small_ledger_has_the_findings_that_one_can_see() {
    let entries = [
        // A cycle in 30 days, past a flow that leads elsewhere.
        ("03-02", "a -7,b 7"),
        ("03-03", "b -7,d 7"),
        ("03-04", "b -7,c 7"),
        ("04-01", "c -7,a 7"),
        // No cycles: one takes 31 days, and the other's flows are out of order.
        ("04-06", "a -8,b 8"),
        ("05-07", "b -8,a 8"),
        ("05-08", "b -9,c 9"),
        ("05-11", "a -9,b 9"),
        ("05-12", "c -9,a 9"),
        // Twins with their postings in another order, and the same a day later.
        ("06-01", "a -5,b 2,c 3"),
        ("06-01", "c 3,a -5,b 2"),
        ("06-02", "a -5,b 2,c 3"),
        ("06-06", "a -99999,d 100000"),
    ];
    let rows = entries.iter().enumerate().flat_map(|(at, (date, postings))| {
        postings.split(',').map(move |posting| format!("{at},2026-{date},{}\n", posting.replace(' ', ",")))
    });
    let ledger = read(&format!("entry,date,account,cents\n{}", String::from_iter(rows)), &Dialect::default());
    let results = audited(&ledger.expect("a ledger"));
    let found = results.findings.iter().map(|it| (it.test, it.cents, Vec::from_iter(it.entries.iter().copied())));
    let expected = [
        (Test::Unbalanced, 1, vec![12]),
        (Test::Duplicate, 5, vec![9, 10]),
        (Test::Cycle, 7, vec![0, 2, 3]),
        (Test::Round, 100_000, vec![12]),
        (Test::Weekend, 100_000, vec![12]),
    ];
    assert_eq!(Vec::from_iter(found), expected);
    assert_eq!((results.accounts[0].debits, results.accounts[0].credits), (24, 100_038));
    assert_eq!((results.network[&(0, 1)].cents, results.network[&(0, 2)].cents), (30, 99_999));
}

#[test]
fn what_the_generator_plants_is_found() {
    let ledger = generate::ledger(1, 1);
    let results = audited(&ledger);
    let of = |test| Vec::from_iter(results.findings.iter().filter(|finding| finding.test == test));
    let tests = [Test::Unbalanced, Test::Duplicate, Test::Cycle, Test::RarePair, Test::Round, Test::Weekend];
    assert_eq!(tests.map(|test| of(test).len()), [2, 5, 5, 2, 5, 5]);
    let accounts = of(Test::Benford).into_iter().map(|finding| finding.accounts[0] as usize);
    let failed = Vec::from_iter(accounts.map(|it| (ledger.accounts[it].as_str(), results.accounts[it].excess_digit)));
    assert!(failed.contains(&("Expenses:Staff claims", 4)), "{failed:?}");
}

#[test]
fn dense_networks_give_the_serial_cycles_and_name_what_is_too_crowded() {
    for (seed, accounts, days) in [(1, 4, 300), (2, 12, 20), (3, 30, 60)] {
        let mut dice = Dice::new(seed);
        let entry = |_| {
            let cents = dice.within(1..3);
            let postings =
                [cents, -cents].map(|cents| Posting { account: dice.within(0..accounts) as u32, cents, line: 0 });
            Entry { name: String::new(), day: dice.within(-10..days) as i32, postings: postings.into() }
        };
        let ledger = Ledger::new(vec![String::new(); accounts as usize], (0..400).map(entry).collect());
        let findings = audited(&ledger).findings;
        assert!(findings.iter().any(|finding| finding.test == Test::Cycle && finding.accounts.len() > 3));
        assert_eq!(findings.iter().any(|finding| finding.test == Test::Crowded), days < 300);
    }
}

#[test]
fn saved_ledgers_give_the_same_cents() {
    let clean = read(CLEAN, &Dialect::default());
    assert_eq!(clean.as_ref().expect("a ledger").entries[0].day, 20_514);
    for text in [
        "Entry,Date,Account,Amount\n1,2026-03-02T00:00:00+01:00,Rent,1234.290\n,,Bank,(1234.29)\n",
        "entry,date,account,debit,credit,currency\n1,2026/03/02,Rent,1234.29,,EUR\n1,20260302,Bank,0,1234.29,EUR\n",
        "\n{\"entry\":1,\"date\":\"2026-03-02\",\"account\":\"Rent\",\"amount\":1234.29}\n\
         {\"entry\":1,\"date\":\"2026-03-02\",\"account\":\"Bank\",\"amount\":-1234.29}\n",
    ] {
        assert_eq!(read(text, &Dialect::default()), clean, "{text}");
    }
    let german = "Beleg;date;account;amount\n1;2.3.2026;Rent;1.234,29\n1;2.3.2026;Bank;1.234,29-\n";
    let dialect = |decimal_mark| Dialect {
        columns: vec!["entry=Beleg".to_owned()],
        time_format: Some("%d.%m.%Y".to_owned()),
        options: Options { decimal_mark, ..Options::default() },
    };
    assert_eq!(read(german, &dialect(Some(','))), clean);
    assert_eq!(read(german, &dialect(None)), clean);
    assert_said(&["decimal mark `,`, as in `1.234,29`", "entry=`Beleg`", "'%d.%m.%Y', by --time-format"], 0);
    assert!(
        read(&german.replace(",29", ""), &dialect(None)).is_err_and(|error| error.ends_with("pass --decimal-mark"))
    );
    let renamed = Dialect { columns: vec!["amount=cents".to_owned()], ..Dialect::default() };
    assert_eq!(read(&CLEAN.replace("29", ".29"), &renamed), clean);
}

#[test]
fn a_wrong_posting_is_named_with_its_line() {
    for (row, cause) in [
        ("1,2026-03-02,Tax,0.005,", "line 3, column `amount`: `0.005` is not an amount with at most 2 decimals"),
        ("1,2026-03-02,Tax,1.23457E+11,", "line 3, column `amount`: `1.23457E+11` is not an amount"),
        ("1,2026-03-02,Tax,(-5),", "line 3, column `amount`: `(-5)` is not an amount"),
        ("1,2026-03-02,Tax,,", "line 3: no value in a column `amount`"),
        ("1,2026-03-02,Tax,-92233720368547758.00,", "line 3: the debits and credits together exceed"),
        ("1,2026-03-02,Tax,-1,USD", "line 3: `USD` is a second currency, after `EUR`"),
        ("1,02/03/2026,Tax,-1,", "line 3, column `date`: `02/03/2026` is not a date or time"),
        (",2026-03-02,Tax,-1,", "line 3: `entry` is missing"),
        ("1,2026-03-02,,-1,", "line 3: `account` is missing"),
        ("1,2026-03-02,Tax,-$1,\n1,2026-03-02,Tax,€1,", "line 4: `€` is a second currency, after `$`"),
        ("1,2026-03-02,Tax,1,", "no posting is a credit"),
    ] {
        let text = format!("entry,date,account,amount,currency\n1,2026-03-02,Rent,1,EUR\n{row}\n");
        let error = read(&text, &Dialect::default()).expect_err(row);
        assert!(error.starts_with(cause), "{error}");
    }
}

fn naming(columns: &[&str]) -> Dialect {
    Dialect { columns: columns.iter().map(ToString::to_string).collect(), ..Dialect::default() }
}

fn cents(ledger: Result<Ledger, String>) -> Result<Vec<i64>, String> {
    Ok(ledger?.entries.iter().flat_map(|entry| &entry.postings).map(|posting| posting.cents).collect())
}

/// Rent of 1,250.00, of which 50.00 is reversed, with these columns and cells for the amounts.
fn rent(columns: &str, cells: [&str; 4]) -> String {
    let rows = ["1,2026-03-02,Rent", "1,2026-03-02,Bank", "2,2026-03-03,Rent", "2,2026-03-03,Bank"].iter().zip(cells);
    format!("entry,date,account,{columns}\n") + &String::from_iter(rows.map(|(row, cells)| format!("{row},{cells}\n")))
}

#[test]
fn every_way_to_write_a_side_gives_the_same_postings_and_is_named() {
    let right = Ok(vec![125_000, -125_000, -5000, 5000]);
    for (columns, cells, said) in [
        ("debit,credit", ["1250, - ", " - ,1250", "-50,", ",-50"], "a negative value is a reversal"),
        ("debit,credit", ["1250,", ",-1250", "-50,", ",50"], "credits are written negative"),
        ("debit,credit", ["-1250,", ",1250", ",50", "-50,"], "debits are written negative"),
        ("amount,D/C", ["1250,D", "1250,C", "-50,D", "-50,C"], "side=`D/C`"),
        ("amount,S/H", ["1250,S", "-1250,H", "-50,H", "50,S"], "credits are written negative"),
        ("amount", ["1250 DR", "1250 CR", "50 CR", "50 DR"], "from the mark of each amount"),
        ("debit,credit,amount", ["1250,,1250", ",1250,1250", ",50,50", "50,,50"], "from `debit` and `credit`"),
        ("amount", ["\"$1,250\"", "\"($1,250.00)\"", "-$50", "$50"], "two decimals, of `$`"),
        ("amount", ["1250.0000000000002", "-1250", "-50", "50"], "1 value had a float's error"),
    ] {
        assert_eq!(cents(read(&rent(columns, cells), &Dialect::default())), right, "{cells:?}");
        assert_said(&[said, "2026-03-02 to 2026-03-03"], 0);
    }
    let named = rent("Soll,Haben,Amount", ["1250,,1400", ",1250,-1400", ",50,1", "50,,-1"]);
    assert_eq!(cents(read(&named, &naming(&["debit=Soll", "credit=Haben"]))), right);
    assert_said(&["unused     `Amount`"], 0);
    assert_eq!(cents(read(&named, &naming(&["amount=Amount"]))), Ok(vec![140_000, -140_000, 100, -100]));
    assert!(
        read(&named, &Dialect::default()).is_err_and(|it| it.starts_with("line 2: `Amount` and `Soll` have different"))
    );

    let mixed = rent("debit,credit", ["1250,", ",-1250", ",50", "50,"]);
    assert!(read(&mixed, &Dialect::default()).is_err_and(|it| it.ends_with("pass --negative none, credits or debits")));
    let forced = with_file(mixed, |path| read::ledger(path, &Dialect::default(), Some(Negative::Credits)));
    assert_eq!(cents(forced), Ok(vec![125_000, -125_000, 5000, 5000]));
    let unknown = rent("amount,Kind", ["1250,D", "1250,C", "-50,D", "-50,C"]);
    assert!(read(&unknown, &Dialect::default()).is_ok());
    assert_said(&["2 of 2 entries do not balance", "unused     `Kind`"], 1);
}

#[test]
fn totals_headings_and_virtual_postings_are_skipped_and_counted() {
    let report = "Acme\n\nDate,Num,Account,Debit,Credit\n03/02/2026,101,Rent,\"1,250.00\",\n,,Total Gas,,\"1,250.00\"\n\
                  ,,,\"$1,250.00\",\"$1,250.00\"\n03/13/2026,,,,\n,,Bank,50.00,\n,,rent,,50.00\nTOTAL,,,$1300,$1300\n";
    assert_eq!(cents(read(report, &naming(&["entry=Num"]))), Ok(vec![125_000, -125_000, 5000, -5000]));
    let skipped = "2 lines above the header; 2 rows of totals, from line 6; 1 row with neither";
    assert_said(&[skipped, "'%m/%d/%Y', the only", "`Rent` and `rent` are read as different accounts"], 1);
    let error = read(&report.replace("03/13", "03/03"), &naming(&["entry=Num"])).expect_err("two readings");
    assert!(error.starts_with("line 4: `03/02/2026` may be '%m/%d/%Y' or '%d/%m/%Y'"), "{error}");

    let budget = format!("{CLEAN}1,2026-03-02,(Budget),200\n");
    assert_eq!(read(&budget, &Dialect::default()), read(CLEAN, &Dialect::default()));
    assert_eq!(cents(read(&budget.replace("entry", "txnidx"), &Dialect::default())), Ok(vec![123_429, -123_429]));
    assert_said(&["1 virtual posting to accounts in round brackets, from line 4"], 0);
    assert_eq!(cents(read(&CLEAN.replace("Bank", "(none)"), &Dialect::default())), Ok(vec![123_429, -123_429]));
}

#[test]
fn fuzz_ledgers() {
    let seed = rent("debit,credit,amount", ["$1250.00,,1250", "-,1250,(1250)", ",50,50 CR", "50,,50"]);
    ringfleet_seed::fuzz!(inputs: 200, max_len: 8, |plan| {
        let mut bytes = seed.as_bytes().to_vec();
        for &[at, byte] in plan.as_chunks().0 {
            bytes.insert(usize::from(at) % bytes.len(), b"-(),.$9e \n\xe2"[usize::from(byte) % 11]);
        }
        match with_file(bytes, |path| read::ledger(path, &Dialect::default(), None)) {
            Ok(ledger) => assert!(ledger.entries.iter().all(|entry| !entry.postings.is_empty())),
            Err(error) => assert_eq!(error.lines().count(), 1, "{error}"),
        }
    });
}
