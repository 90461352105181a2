//! Runs a package as a node does.

use std::cell::RefCell;
use std::sync::Arc;

use ringfleet_abi::Envelope;
use ringfleet_actor::loaded::{Compile, Loaded, interpret};
use ringfleet_actor::testing::{Effects, drive_with_tables};
use ringfleet_actor::{TableData, TypeDescriptor};

/// As machine code, and interpreted.
pub fn both(bytes: &[u8]) -> Result<[Arc<Loaded>; 2], String> {
    let [compiled, interpreted] =
        [ringfleet_jit::compile as Compile, interpret].map(|compile| Loaded::new(bytes, compile));
    Ok([compiled?, interpreted?])
}

/// The effects of messages to a new actor, and its state after them.
pub fn run(code: &Arc<Loaded>, envelopes: &[Envelope], tables: &[TableData]) -> (Effects, Vec<u8>) {
    thread_local!(static CODE: RefCell<Option<Arc<Loaded>>> = const { RefCell::new(None) });
    CODE.set(Some(code.clone()));
    let ty = TypeDescriptor {
        handle: |state, incoming, ctx| {
            CODE.with_borrow(|code| code.as_ref().expect("it is set").handle(state, incoming, ctx))
        },
        ..*code.descriptor()
    };
    let mut state = vec![0; ty.state_bytes];
    code.init(&mut state);
    (drive_with_tables(&ty, &mut state, envelopes, tables), state)
}
