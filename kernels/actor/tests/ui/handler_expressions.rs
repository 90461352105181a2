use ringfleet_actor::prelude::*;

#[message]
pub struct Go {
    pub n: u32,
    pub x: i32,
}

#[actor(name = "ui.a")]
#[derive(Default)]
pub struct A {
    n: u32,
    list: [u32; 4],
}

#[handlers]
impl A {
    fn on_go(&mut self, m: &Go, ctx: &mut Ctx) {
        let found = 'found: { break 'found 1 };
        let all = 0..4;
        let letter = m.n as char;
        let address = &raw const self.n;
        let items = Vec::new();
        let name = String::from("x");
        let four = const { 4 };
        let wide = <u32 as Into<u64>>::into(m.n);
        let copy = *self;
    }
}

fn main() {}
