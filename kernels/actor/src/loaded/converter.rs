//! Turns the states of one version of a type into those of another.

use ringfleet_abi::{ActorId, ActorKey, Draws, Envelope, Failure, Hlc, SetId};
use ringfleet_ir::package::{Plan, UPGRADE, Upgrade};

use super::Loaded;
use crate::{Ctx, SendBuffer};

#[derive(Debug)]
pub struct Converter<'a> {
    plan: &'a Plan,
    new: &'a Loaded,
    message: Vec<u8>,
    sends: SendBuffer,
}

impl<'a> Converter<'a> {
    /// `plan` leads to `new`.
    #[must_use]
    pub fn new(plan: &'a Plan, new: &'a Loaded) -> Self {
        Self { plan, new, message: Vec::new(), sends: SendBuffer::new() }
    }

    /// Writes the new state of an actor.
    ///
    /// # Errors
    /// Where and how the handler of `Upgrade` has faulted.
    ///
    /// # Panics
    /// If a state is shorter than its layout.
    pub fn convert(&mut self, key: ActorKey, old: &[u8], state: &mut [u8]) -> Result<(), String> {
        self.new.init(state);
        self.plan.conversion.apply(old, state);
        let (Upgrade::Runs(steps), Some(entry)) = (&self.plan.upgrade, &self.new.upgrade) else { return Ok(()) };
        self.message.clear();
        self.message.resize(entry.bytes, 0);
        steps.apply(old, &mut self.message);
        let (incoming, mut draws) = (Envelope { to_key: key, ..Envelope::default() }, Draws::new(0));
        let mut ctx = Ctx::new(ActorId::new(SetId::NONE, key), &incoming, Hlc(0), &mut self.sends, &mut draws);
        self.new.run(entry, state, &self.message, &mut ctx).map_err(|fault| {
            let files = self.new.package.program.files();
            let site = Failure::split_site(ctx.fault_site());
            let place = site.and_then(|(file, line)| Some(format!(" at {}:{line}", files.get(file)?)));
            format!("the handler of `{UPGRADE}` fails for key {key} with {fault}{}", place.unwrap_or_default())
        })
    }
}
