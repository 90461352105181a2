//! Handlers for builds without a compiler. They give the same results, many times more slowly.

use ringfleet_abi::slots::join;
use ringfleet_abi::{Envelope, Flags, limits};
use ringfleet_ir::interp::{Prepared, Sent};
use ringfleet_ir::package::Package;
use ringfleet_ir::tables::Bound;

use super::{Handlers, Outgoing, combiner_of, explain};
use crate::{Combiner, Ctx, Fault, TableDescriptor, Target};

struct Interpreted {
    prepared: Prepared,
    /// Of each handler's message.
    kinds: Vec<u16>,
    combiners: Vec<(u16, Combiner)>,
    tables: Vec<TableDescriptor>,
}

/// A [`Compile`](super::Compile) that compiles nothing.
///
/// # Errors
/// The program is not valid.
pub fn interpret(package: &Package, tables: &[TableDescriptor]) -> Result<Box<dyn Handlers>, String> {
    let program = &package.program;
    Ok(Box::new(Interpreted {
        prepared: Prepared::new(program.clone()).map_err(|error| explain(&error))?,
        kinds: program.handlers.iter().map(|handler| program.messages[handler.message as usize].kind).collect(),
        combiners: package.combiners.iter().map(|&(kind, _)| (kind, combiner_of(package, kind))).collect(),
        tables: tables.to_vec(),
    }))
}

impl Handlers for Interpreted {
    fn run(&self, handler: usize, state: &mut [u8], message: &[u8], ctx: &mut Ctx<'_>) -> Result<(), (Fault, u32)> {
        let tables = self.tables.iter().filter_map(|table| ctx.table_data(table));
        let tables = Vec::from_iter(tables.map(|it| Bound {
            tag: it.tag(),
            version: it.version(),
            rows: it.rows(),
            bytes: it.bytes(),
        }));
        let mut header = Envelope { kind: self.kinds[handler], bits: 0, ..*ctx.incoming() };
        header.set_flags(ctx.incoming().flags());
        let (first, hlc) = (header.split(message).next().unwrap_or(header), ctx.now().0);
        let machine = self.prepared.machine(&tables);
        let effects = ctx.with_draws(|draws| machine.handle_message(state, &first, message, hlc, draws));
        let effects = effects.map_err(|it| (Fault::from_code(it.fault).unwrap_or(Fault::OutOfBounds), it.site))?;
        let (slots, mut buffer) = (Vec::from_iter(effects.sends.iter().map(|it| it.1)), [0; limits::MESSAGE_BYTES_MAX]);
        let mut at = 0;
        while let Some(&(sent, slot)) = effects.sends.get(at) {
            let target = match sent {
                Sent::Tag(tag) => Target::Tag(tag),
                Sent::Set(set) => Target::Set(set),
                Sent::Timer(delay_ms) => Target::Timer { delay_ms },
            };
            let combiner =
                self.combiners.iter().find(|(kind, _)| *kind == slot.kind).map(|it| it.1).unwrap_or_default();
            let payload = join(&slots[at..], &mut buffer).unwrap_or_default();
            let flags = [Flags::BROADCAST, Flags::REPLY].into_iter().find(|flag| slot.flags().has(*flag));
            let message = Outgoing { kind: slot.kind, combiner, payload };
            ctx.send_bytes(target, slot.to(), message, flags.unwrap_or(Flags::NONE)).map_err(|fault| (fault, 0))?;
            at += usize::from(slot.following_slots()) + 1;
        }
        if effects.stopped {
            ctx.stop();
        }
        if effects.replied {
            let _ = ctx.defer_reply();
        }
        Ok(())
    }
}
