//! The `txmon` actors on a GPU, from the text that runs on CPUs, give the alerts of the serial computation for the whole of the built-in
//! model.

#[path = "common/txmon.rs"]
mod rig;

use rig::{TxmonRig, web};
use ringfleet_actors::txmon::ledger::Ledger;
use ringfleet_actors::txmon::model::Model;
use ringfleet_actors::txmon::serial;
use ringfleet_gpu::Device;

use crate::application::Application;

fn check(ledger: &Ledger) {
    let mut application = Application::start(&["txmon.account", "txmon.case", "txmon.desk"], |geometry| geometry);
    let results = TxmonRig::on(application.rig()).results(ledger);
    let total = application.device.total();
    assert_eq!((total.failures, total.dead_total()), (0, 0), "{total:?}");
    assert_eq!(results.difference(&serial::results(ledger)), None, "{total:?}");
    println!("{}", results.tables(ledger));
}

#[test]
#[ignore = "needs a GPU"]
fn the_txmon_actors_say_on_a_gpu_what_the_serial_computation_says() {
    check(&Model::BUILT_IN.ledger());
}

#[test]
#[ignore = "needs a GPU"]
fn accounts_that_send_all_that_they_can_come_out_right_on_a_gpu() {
    check(&web());
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_txmon_on_an_emulated_gpu() {
    crate::emulated::run(1, module_path!(), &["accounts_that_send_all_that_they_can_come_out_right_on_a_gpu"]);
}
