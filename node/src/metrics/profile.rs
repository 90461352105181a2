//! Where each device spends its time. `ringfleet profile` reads these twice.

use ringfleet_gpu::profile::Activity;

use super::{Page, Result};
use crate::telemetry::Telemetry;

pub(super) fn render(page: &Page, telemetry: &Telemetry) -> Result<()> {
    let help = "Time of all workers of a device, busy or idle";
    let elapsed = page.float_counter("ringfleet_profile_worker_seconds_total", help, &["device"])?;
    let help = "Estimated time of a device's workers in a phase of their rounds";
    let phases = page.float_counter("ringfleet_profile_phase_seconds_total", help, &["device", "phase"])?;
    let help = "Estimated time in a handler, which is part of the phase handle";
    let handlers =
        page.float_counter("ringfleet_profile_handler_seconds_total", help, &["device", "type", "message"])?;
    let help = "Time of a GPU's process in a phase of its work";
    let host = page.float_counter("ringfleet_profile_host_seconds_total", help, &["device", "phase"])?;
    let labels = ["device", "direction"];
    let copies = page.counter("ringfleet_profile_copies_total", "Copies between the host and a GPU", &labels)?;
    let bytes = page.counter("ringfleet_profile_copy_bytes_total", "Bytes of those copies", &labels)?;
    let copying = page.float_counter("ringfleet_profile_copy_seconds_total", "Their estimated time", &labels)?;
    for (place, profile) in &telemetry.profiles {
        let device = place.to_string();
        let device = device.as_str();
        for (activity, spent) in profile.iter() {
            let counter = match activity {
                Activity::Elapsed => elapsed.with_label_values(&[device]),
                Activity::Phase(phase) => phases.with_label_values(&[device, phase.name()]),
                Activity::Host(phase) => host.with_label_values(&[device, phase.name()]),
                Activity::Copy(direction) => {
                    let labels = [device, direction.name()];
                    copies.with_label_values(&labels).inc_by(spent.copies);
                    bytes.with_label_values(&labels).inc_by(spent.bytes);
                    copying.with_label_values(&labels)
                }
                Activity::Handler { .. } => match telemetry.handlers.get(&activity) {
                    Some((actor_type, message)) => handlers.with_label_values(&[device, *actor_type, *message]),
                    // A message that no handler takes.
                    None => continue,
                },
            };
            counter.inc_by(spent.ns as f64 / 1e9);
        }
    }
    Ok(())
}
