//! Versions of one actor type, for uploads. None is linked into a node.
#![allow(missing_docs, reason = "the first version says it all")]

use ringfleet_actor::prelude::*;

/// Adds cents, here and at so many further keys.
#[message]
pub struct Pay {
    pub cents: u32,
    pub hops: u32,
}

/// Pays a cent after so many milliseconds.
#[message]
pub struct Later {
    pub ms: u32,
}

/// Asks for a [`Total`].
#[message]
pub struct Read {}

/// What a till has taken, and the version that says so.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Total {
    pub cents: u64,
    pub version: u64,
}

/// The keys that payments go round.
pub const KEYS: u64 = 64;

macro_rules! with_cents {
    ($module:ident, $version:literal) => {
        pub mod $module {
            use super::*;

            #[actor(name = "till", max_sends = 1)]
            #[derive(Default)]
            pub struct Till {
                cents: u32,
                payments: u32,
            }

            const VERSION: u64 = $version;

            #[handlers]
            impl Till {
                fn on_pay(&mut self, m: &Pay, ctx: &mut Ctx) {
                    self.cents += m.cents;
                    self.payments += 1;
                    if m.hops > 0 {
                        ctx.tell(Till::at((ctx.key() + 17) % KEYS), &Pay { cents: m.cents, hops: m.hops - 1 });
                    }
                }

                fn on_later(&mut self, m: &Later, ctx: &mut Ctx) {
                    ctx.after(m.ms, &Pay { cents: 1, hops: 0 });
                }

                fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
                    ctx.reply(&Total { cents: self.cents as u64, version: VERSION });
                }
            }
        }
    };
}

with_cents!(first, 1);
with_cents!(second, 2);

/// It keeps tenths of a cent in a larger state, and adds a table's first row to its version.
pub mod third {
    use super::*;
    use crate::tabled::NUMBERS;

    /// The conversion fails for a till with so many cents.
    pub const UNLUCKY: u32 = 1_313_131_313;

    #[message]
    pub struct Upgrade {
        pub cents: u32,
    }

    #[actor(name = "till", max_sends = 1)]
    #[derive(Default)]
    pub struct Till {
        history: [u64; 12],
        payments: u64,
        tenths: u64,
    }

    #[handlers]
    impl Till {
        fn on_upgrade(&mut self, old: &Upgrade, ctx: &mut Ctx) {
            if old.cents == UNLUCKY {
                ctx.fail(13);
            }
            self.tenths = 10 * old.cents as u64;
        }

        fn on_pay(&mut self, m: &Pay, ctx: &mut Ctx) {
            self.tenths += 10 * m.cents as u64;
            self.history[self.payments as usize % 12] = self.tenths;
            self.payments += 1;
            if m.hops > 0 {
                ctx.tell(Till::at((ctx.key() + 17) % KEYS), &Pay { cents: m.cents, hops: m.hops - 1 });
            }
        }

        fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
            let more = if ctx.table(NUMBERS).is_empty() { 0 } else { ctx.table(NUMBERS)[0] };
            ctx.reply(&Total { cents: self.tenths / 10, version: 3 + more });
        }
    }
}

/// Its `Pay` has other fields.
pub mod fourth {
    use ringfleet_actor::prelude::*;

    use super::{Read, Total};

    #[message]
    pub struct Pay {
        pub cents: u64,
    }

    #[actor(name = "till", max_sends = 1)]
    #[derive(Default)]
    pub struct Till {
        cents: u64,
    }

    #[handlers]
    impl Till {
        fn on_pay(&mut self, m: &Pay, _ctx: &mut Ctx) {
            self.cents += m.cents;
        }

        fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
            ctx.reply(&Total { cents: self.cents, version: 4 });
        }
    }
}
