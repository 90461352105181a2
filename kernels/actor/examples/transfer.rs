//! One actor sends to another: `cargo run -p ringfleet-actor --example transfer`

use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::TestRuntime;

#[message]
struct Deposit {
    cents: u64,
}

#[message]
struct Transfer {
    to: u64,
    cents: u64,
}

#[actor(name = "account")]
#[derive(Default)]
struct Account {
    cents: u64,
}

#[handlers]
impl Account {
    fn on_deposit(&mut self, m: &Deposit, _ctx: &mut Ctx) {
        self.cents += m.cents;
    }

    fn on_transfer(&mut self, m: &Transfer, ctx: &mut Ctx) {
        // An actor handles one message at a time, so nothing comes between the test and the withdrawal.
        if self.cents >= m.cents {
            self.cents -= m.cents;
            ctx.tell(Account::at(m.to), &Deposit { cents: m.cents });
        }
    }
}

fn main() {
    let mut runtime = TestRuntime::new(TypeRegistry::new(types![Account]).expect("one type"));
    runtime.tell(Account::at(1), &Deposit { cents: 100 });
    runtime.tell(Account::at(1), &Transfer { to: 2, cents: 70 });
    runtime.tell(Account::at(1), &Transfer { to: 2, cents: 70 });
    let balances = [1, 2].map(|key| runtime.state::<Account>(key).expect("it got a message").cents);
    println!("balances {balances:?}");
    assert_eq!(balances, [30, 70]);
}

#[test]
fn it_runs() {
    main();
}
