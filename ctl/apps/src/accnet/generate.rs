//! The built-in ledger: the year 2026 of a made-up trading company, with irregular entries planted for each test.

use super::ledger::{Entry, Ledger, Posting};
use crate::driver::dialect::Names;
use crate::driver::dice::Dice;

pub(super) const SALES_PER_DAY: i64 = 20;

/// Monday, 2026-01-05, and the 51 weeks from then.
const FIRST_DAY: i32 = 20_458;
const WEEKS: i32 = 51;

const BANK: &str = "Assets:Bank";
const RECEIVABLE: &str = "Assets:Receivable";
const PAYABLE: &str = "Liabilities:Payable";
const SALES_TAX: &str = "Liabilities:Sales tax";
const CLAIMS: &str = "Expenses:Staff claims";
const CONSULTING: &str = "Expenses:Consulting";
const INCOME: [&str; 3] = ["Income:Goods", "Income:Services", "Income:Licences"];
const EXPENSES: [&str; 4] = ["Expenses:Materials", "Expenses:Freight", "Expenses:Marketing", CONSULTING];
const AFFILIATES: [&str; 3] = ["Assets:Affiliate A", "Assets:Affiliate B", "Assets:Affiliate C"];

struct Books {
    dice: Dice,
    accounts: Names,
    entries: Vec<Entry>,
}

pub(super) fn ledger(seed: u64, sales_per_day: i64) -> Ledger {
    let mut books = Books { dice: Dice::new(seed), accounts: Names::default(), entries: Vec::new() };
    for week in 0..WEEKS {
        let monday = FIRST_DAY + 7 * week;
        for day in monday..monday + 5 {
            (0..sales_per_day).for_each(|_| books.trade(day));
            // Many claims stay just below a limit of 500.00.
            let claim = if books.dice.one_in(3) { books.dice.within(45_000..50_000) } else { books.amount(2) };
            books.transfer(day, BANK, CLAIMS, claim);
        }
        books.plant(week, monday);
    }
    let mut ledger = Ledger::new(books.accounts.list, books.entries);
    let mut lines = 2..;
    for (number, entry) in (1..).zip(&mut ledger.entries) {
        entry.name = format!("JE-{number:05}");
        entry.postings.iter_mut().zip(&mut lines).for_each(|(posting, line)| posting.line = line);
    }
    ledger
}

impl Books {
    /// From 10.00 over so many powers of ten, by Benford's law.
    fn amount(&mut self, decades: i64) -> i64 {
        let low = 10_i64.pow(self.dice.within(3..3 + decades) as u32);
        loop {
            let cents = self.dice.within(low..10 * low);
            if self.dice.within(0..cents) < low {
                return cents;
            }
        }
    }

    fn book(&mut self, day: i32, postings: &[(&str, i64)]) {
        let posting = |&(name, cents): &(&str, i64)| Posting { account: self.accounts.number(name), cents, line: 0 };
        self.entries.push(Entry { name: String::new(), day, postings: postings.iter().map(posting).collect() });
    }

    fn transfer(&mut self, day: i32, from: &str, to: &str, cents: i64) {
        self.book(day, &[(to, cents), (from, -cents)]);
    }

    /// A sale and a purchase, and their payments if those fall into the year.
    fn trade(&mut self, day: i32) {
        let (net, income) = (self.amount(4), self.dice.pick(&INCOME));
        let (gross, cost, expense) = (net + net / 5, self.amount(4), self.dice.pick(&EXPENSES));
        self.book(day, &[(RECEIVABLE, gross), (income, -net), (SALES_TAX, net - gross)]);
        self.transfer(day, PAYABLE, expense, cost);
        for (from, to, cents) in [(RECEIVABLE, BANK, gross), (BANK, PAYABLE, cost)] {
            let paid = day + 7 * self.dice.within(1..7) as i32;
            if paid < FIRST_DAY + 7 * WEEKS {
                self.transfer(paid, from, to, cents);
            }
        }
    }

    fn plant(&mut self, week: i32, monday: i32) {
        let cents = self.dice.within(200_000..4_000_000);
        match week % 10 {
            1 => (0..2).for_each(|_| self.transfer(monday + 1, BANK, PAYABLE, cents)),
            3 if week < WEEKS - 4 => {
                let way = [&[BANK][..], &AFFILIATES[..self.dice.within(1..4) as usize], &[BANK]].concat();
                (0..).zip(way.windows(2)).for_each(|(hop, it)| self.transfer(monday + 7 * hop, it[0], it[1], cents));
            }
            5 => self.transfer(monday + 5, PAYABLE, CONSULTING, cents),
            7 => self.transfer(monday + 2, PAYABLE, CONSULTING, cents - cents % 100_000),
            9 if week < 20 => self.book(monday + 3, &[(PAYABLE, cents), (BANK, 900 - cents)]),
            9 if week < 40 => self.transfer(monday + 4, RECEIVABLE, EXPENSES[week as usize / 10], cents),
            _ => {}
        }
    }
}
