//! Actor types with several messages, for uploads.

use ringfleet_actor::event_time::Watermark;
use ringfleet_actor::prelude::*;

#[message]
pub struct Delete {}

/// The row of a table: what `Put` makes its cents, and further handlers.
macro_rules! order {
    (|$m:ident| $cents:expr; $($more:tt)*) => {
        #[actor(name = "order")]
        #[derive(Default)]
        pub struct Order {
            cents: u64,
            changes: u64,
        }

        #[handlers]
        impl Order {
            fn on_put(&mut self, $m: &Put, _ctx: &mut Ctx) {
                self.cents = $cents;
                self.changes += 1;
            }

            $($more)*
        }
    };
}

mod first {
    use super::*;

    #[message]
    pub struct Put {
        pub cents: u64,
    }

    order!(|m| m.cents; fn on_delete(&mut self, _m: &Delete, ctx: &mut Ctx) { ctx.stop(); });
}

/// `Put` gains a field.
mod taxed {
    use super::*;

    #[message]
    #[derive(Default)]
    pub struct Put {
        pub cents: u64,
        pub tax: u64,
    }

    order!(|m| m.cents + m.tax; fn on_delete(&mut self, _m: &Delete, ctx: &mut Ctx) { ctx.stop(); });
}

/// It does not handle `Delete`.
mod lasting {
    use super::first::Put;
    use super::*;

    order!(|m| m.cents;);
}

#[message]
pub struct Paid {
    pub at_ms: u64,
}

#[message]
pub struct Closed {
    pub closed_s: u32,
}

#[actor(name = "tab")]
#[derive(Default)]
pub struct Tab {
    events: u64,
    last_ms: u64,
    watermark_ms: u64,
}

#[handlers]
impl Tab {
    fn on_paid(&mut self, m: &Paid, _ctx: &mut Ctx) {
        self.events += 1;
        self.last_ms = m.at_ms;
    }

    fn on_closed(&mut self, m: &Closed, _ctx: &mut Ctx) {
        self.events += 1;
        self.last_ms = m.closed_s as u64 * 1000;
    }

    fn on_watermark(&mut self, m: &Watermark, _ctx: &mut Ctx) {
        self.watermark_ms = m.time_ms;
    }
}

/// Writes `tab.rfpk`, `order-first.rfpk` and so on.
pub fn write(folder: &std::path::Path) -> anyhow::Result<()> {
    for (name, types) in [
        ("tab", types![Tab]),
        ("order-first", types![first::Order]),
        ("order-taxed", types![taxed::Order]),
        ("order-lasting", types![lasting::Order]),
    ] {
        std::fs::write(folder.join(format!("{name}.rfpk")), ringfleet_actor::package::build(types[0])?)?;
    }
    Ok(())
}
