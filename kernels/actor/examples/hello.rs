//! One actor with state, asked twice: `cargo run -p ringfleet-actor --example hello`

use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::TestRuntime;

#[message]
struct Hello {}

#[message]
struct Greeting {
    visits: u64,
}

#[actor(name = "greeter")]
#[derive(Default)]
struct Greeter {
    visits: u64,
}

#[handlers]
impl Greeter {
    fn on_hello(&mut self, _m: &Hello, ctx: &mut Ctx) {
        self.visits += 1;
        ctx.reply(&Greeting { visits: self.visits });
    }
}

fn main() {
    let mut runtime = TestRuntime::new(TypeRegistry::new(types![Greeter]).expect("one type"));
    // The first message to a key creates its actor.
    for (key, visits) in [(7, 1), (7, 2), (8, 1)] {
        let greeting: Greeting = runtime.request(Greeter::at(key), &Hello {}).expect("it replies");
        println!("hello from actor {key}, visit {}", greeting.visits);
        assert_eq!(greeting.visits, visits);
    }
}

#[test]
fn it_runs() {
    main();
}
