//! `parcel`: a wide actor that sends and checks bulk messages. Tests of the transport use it, and no binary carries it by default.
//!
//! It folds all that it gets into a digest, which depends on every word and on the order.

use ringfleet_actor::prelude::*;

/// The words of a [`Load`]: 64 KiB.
pub const WORDS: usize = 16 << 10;
const SHELVES: usize = 4;
const FOLD_FACTOR: u64 = 1_000_003;

/// A bulk message.
#[message(bulk)]
pub struct Load {
    /// Not 0.
    pub number: u64,
    /// Counts up from `number`, and ends in zeroes.
    pub words: [u32; WORDS],
}

/// A short message before each load.
#[message]
pub struct Label {
    /// That of the load.
    pub number: u64,
}

/// Sends `to` a [`Label`] and a [`Load`] for each number from `left` down to 1.
#[message]
pub struct Ship {
    /// The receiver's key.
    pub to: u64,
    /// The first number.
    pub left: u32,
    /// The words of each load that are not zero. More than [`WORDS`] fail the actor.
    pub used: u32,
}

/// Asks for the last [`Load`] received.
#[message]
pub struct Fetch {}

/// Asks for a [`Weight`].
#[message]
pub struct Weigh {}

/// What an actor has received.
#[message]
pub struct Weight {
    /// See [`folded`].
    pub digest: u64,
    /// How many loads.
    pub loads: u64,
}

/// Its state is larger than a frame of a link.
#[actor(name = "parcel", width = block, max_sends = 3)]
pub struct Parcel {
    digest: u64,
    loads: u64,
    number: u64,
    shelves: [[u32; WORDS]; SHELVES],
    out: Load,
}

#[handlers]
impl Parcel {
    fn on_label(&mut self, m: &Label, _ctx: &mut Ctx) {
        self.digest = self.digest.wrapping_mul(FOLD_FACTOR).wrapping_add(m.number);
    }

    fn on_load(&mut self, m: &Load, _ctx: &mut Ctx) {
        self.loads += 1;
        self.number = m.number;
        let shelf = self.loads as usize % SHELVES;
        let mut sum = 0_u64;
        for i in par(0..WORDS) {
            self.shelves[shelf][i] = m.words[i];
            sum = sum.wrapping_add((m.words[i] as u64).wrapping_mul(i as u64 + 1));
        }
        self.digest = self.digest.wrapping_mul(FOLD_FACTOR).wrapping_add(sum ^ m.number);
    }

    fn on_ship(&mut self, m: &Ship, ctx: &mut Ctx) {
        self.out.number = m.left as u64;
        let (first, used) = (m.left, m.used as usize);
        for i in par(0..WORDS.max(used)) {
            self.out.words[i] = if i < used { first + i as u32 } else { 0 };
        }
        ctx.tell(Parcel::at(m.to), &Label { number: m.left as u64 });
        ctx.tell(Parcel::at(m.to), &self.out);
        if m.left > 1 {
            ctx.tell(Parcel::at(ctx.key()), &Ship { to: m.to, left: m.left - 1, used: m.used });
        }
    }

    fn on_fetch(&mut self, _m: &Fetch, ctx: &mut Ctx) {
        self.out.number = self.number;
        let shelf = self.loads as usize % SHELVES;
        for i in par(0..WORDS) {
            self.out.words[i] = self.shelves[shelf][i];
        }
        ctx.reply(&self.out);
    }

    fn on_weigh(&mut self, _m: &Weigh, ctx: &mut Ctx) {
        ctx.reply(&Weight { digest: self.digest, loads: self.loads });
    }
}

/// The load of a [`Ship`] with this number.
#[must_use]
pub fn load(number: u32, used: u32) -> Load {
    Load {
        number: number.into(),
        words: std::array::from_fn(|i| if (i as u32) < used { number + i as u32 } else { 0 }),
    }
}

/// A digest after a [`Label`] with this number.
#[must_use]
pub fn labelled(digest: u64, number: u64) -> u64 {
    digest.wrapping_mul(FOLD_FACTOR).wrapping_add(number)
}

/// A digest after this load.
#[must_use]
pub fn folded(digest: u64, load: &Load) -> u64 {
    let sum = load.words.iter().zip(1..).fold(0_u64, |sum, (word, place)| sum.wrapping_add(u64::from(*word) * place));
    labelled(digest, sum ^ load.number)
}

/// A digest after the labels and loads with these numbers.
#[must_use]
pub fn shipped(digest: u64, numbers: impl IntoIterator<Item = u32>, used: u32) -> u64 {
    numbers.into_iter().fold(digest, |digest, number| folded(labelled(digest, number.into()), &load(number, used)))
}
