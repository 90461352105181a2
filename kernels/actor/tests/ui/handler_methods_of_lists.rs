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
        self.list.swap(0, 1);
        self.list.sort();
        for pair in self.list.iter().enumerate() {}
        let any = self.list.iter().any(|x| return true);
        for i in (0..4).rev() {}
        for i in (0..4).step_by(2) {}
        let most = self.list.iter().max();
    }
}

fn main() {}
